/// Finds a way to send the write that a reserved disk should refuse (storage_check.h), such that only the disk and this
/// process learn of the refusal.
///
/// The block layer logs a refused write as a "critical nexus error" (blk_print_req_error() in block/blk-mq.c). A
/// hypervisor may apply its error policy even to SG_IO: with werror=stop, qemu 7.2 pauses the guest, and repeats the
/// write whenever it is resumed (scsi_handle_rw_error() in hw/scsi/scsi-disk.c). A guest cannot see that policy, and
/// hypervisors also emulate real adapters. So the probe goes only over transports that are known to end at the storage.
#pragma once

#include <filesystem>
#include <string>

#include "base/async/event_loop.h"
#include "fence/storage_check.h"

namespace corral {

/// Whether the SCSI disk is reached by the kernel's iSCSI initiator, or by a Fibre Channel adapter of Emulex or QLogic.
/// `disk` is a name like "sda".
bool leads_straight_to_storage(const std::string& disk, const std::filesystem::path& sys = "/sys");

/// Returns a writer for an iSCSI URL, and for a whole SCSI disk or multipath device with such an adapter. It is empty
/// for all other devices. `device` outlives it.
WriteSector probe_writer_for(EventLoop& loop, Device& device);

}  // namespace corral
