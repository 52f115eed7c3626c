apiVersion: v2
name: corral-csi
description: ReadWriteMany claims with enforced sizes on a shared disk
type: application
version: 0.5.0
