"""A Kubernetes in the caller's network namespace: the control plane, and nodes behind a bridge."""

import json
import os
import pathlib
import secrets
import subprocess
import sys

from api import Api
from support import run, wait_until

HERE = pathlib.Path(__file__).resolve().parent
BRIDGE = "10.98.0.1"
# The API server listens on the address of its own Service, so the pods need no kube-proxy.
SERVICE = "10.97.0.1"


class Node:
    def __init__(self, directory, number):
        self.number, self.name = number, f"node{number}"
        self.directory = directory / self.name
        self.directory.mkdir()
        self.process = None

    def boot(self):
        wire = f"wire{self.number}"
        self.process = subprocess.Popen(
            ["unshare", "--mount", "--pid", "--net", "--uts", "--ipc", "--fork", "--mount-proc", sys.executable,
             HERE / "node.py", self.directory.parent, str(self.number)],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        assert self.process.stdin and self.process.stdout and self.process.stdout.readline()
        self.init = run("pgrep", "-P", str(self.process.pid)).stdout.strip()
        run("ip", "link", "add", wire, "type", "veth", "peer", "name", "eth0", "netns", self.init)
        run("ip", "link", "set", wire, "master", "bridge0", "up")
        run("ip", "route", "replace", f"10.96.{self.number}.0/24", "via", f"10.98.0.1{self.number}")
        self.process.stdin.write(b"boot\n")
        self.process.stdin.flush()

    def power_off(self):
        """The cable goes first, so nothing that the node does while it dies reaches the disk or the API."""
        if self.process is not None:
            run("ip", "link", "del", f"wire{self.number}", check=False)
            self.process.communicate()
            self.process = None

    def run(self, *command, **how):
        return run("nsenter", "--target", self.init, "--mount", "--pid", "--net", "--uts", "--", *command, **how)


class Kubernetes:
    def __init__(self, directory, count):
        self.directory = directory
        self.nodes = [Node(directory, number) for number in range(1, count + 1)]
        self.servers = []
        self.environment = {**os.environ, "HOME": str(directory), "KUBECONFIG": str(directory / "kubeconfig")}

    def make_credentials(self):
        token = secrets.token_hex()
        (self.directory / "tokens").write_text(f"{token},admin,1,system:masters\n")
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=test", "-keyout", "key",
            "-addext", f"subjectAltName=IP:{SERVICE}", "-out", "certificate", cwd=self.directory)
        (self.directory / "kubeconfig").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": f"https://{SERVICE}",
                                                      "certificate-authority": "certificate"}}],
            "users": [{"name": "admin", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}]}))
        self.api = Api(SERVICE, self.directory / "certificate", token)

    def serve(self, program, options, path=None):
        with open(self.directory / f"{program}.log", "wb") as log:
            self.servers.append(subprocess.Popen(["setpriv", "--pdeathsig", "KILL", path or program, *options.split()],
                                                 cwd=self.directory, stdout=log, stderr=log))

    def start(self):
        for words in ("link add bridge0 address 02:00:00:00:00:01 type bridge", f"addr add {BRIDGE}/24 dev bridge0",
                      f"addr add {SERVICE}/32 dev bridge0", "link set bridge0 up"):
            run("ip", *words.split())
        self.make_credentials()
        self.serve("etcd", "--data-dir etcd")
        self.serve("kube-apiserver", f"""
            --etcd-servers http://127.0.0.1:2379 --advertise-address {BRIDGE} --secure-port 443
            --tls-cert-file certificate --tls-private-key-file key --token-auth-file tokens --authorization-mode RBAC
            --service-account-key-file key --service-account-signing-key-file key --service-account-issuer test
            --service-cluster-ip-range 10.97.0.0/24 --allow-privileged --kubelet-preferred-address-types InternalIP""")
        wait_until(lambda: run("sh", "-c", "sleep 1; kubectl get --raw /readyz", check=False,
                               env=self.environment).returncode == 0, "the API server starts", 300)
        common = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0"
        self.serve("kube-scheduler", common)
        # Binding a claim takes five writes, so the default of 20 a second would allow only 240 claims in a minute.
        self.serve("kube-controller-manager", f"""
            {common} --service-account-private-key-file key --root-ca-file certificate --flex-volume-plugin-dir flex
            --kube-api-qps 200 --kube-api-burst 400""")

    def stop(self):
        for node in self.nodes:
            node.power_off()
        for server in self.servers:
            server.kill()
            server.wait()

    def run(self, *command, **how):
        return run(*map(str, command), env=self.environment, **{"timeout": 400, **how})

    def kubectl(self, *words, **how):
        return self.run("kubectl", *words, **how).stdout
