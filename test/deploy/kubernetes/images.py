"""The container images of the test, made of this machine's files. The nodes have no registry."""

import io
import json
import os
import pathlib
import runpy
import shutil
import tarfile

from support import run

HERE = pathlib.Path(__file__).resolve().parent
image_of = runpy.run_path(str(HERE.parents[2] / "tools/make-image"))["image_of"]

# Prints the files that the stand-in has loaded.
LIST_FILES = """
import os, sys, encodings.idna, concurrent.futures.thread, grpc._channel, sidecar
sidecar.Client(open(os.environ["CORRAL_CSI_DESCRIPTOR"], "rb").read(), "/dev/null")
for module in list(sys.modules.values()):
    print(getattr(module, "__file__", ""), getattr(module, "__cached__", ""))
"""


def shell(name):
    """busybox runs its applets without links to them."""
    busybox = pathlib.Path(shutil.which("busybox") or "busybox").read_bytes()
    return image_of(name, {"bin/busybox": busybox}, ["/bin/busybox", "sh", "-c", "sleep 100000"])


def python_files():
    environment = {**os.environ, "PYTHONPATH": f"{HERE}:{HERE.parents[1]}/e2e"}
    paths = {"/usr/bin/python3", *run("/usr/bin/python3", "-c", LIST_FILES, env=environment).stdout.split()}
    paths = {path for path in paths if path.startswith("/usr/") and os.path.exists(path)}
    linked = run("ldd", "/usr/bin/python3", *(path for path in paths if path.endswith(".so"))).stdout.split()
    return paths | {word for word in linked if word.startswith("/") and not word.endswith(":")}


def upstream(program):
    directory = os.environ.get("CORRAL_SIDECARS")
    return pathlib.Path(directory, program) if directory and pathlib.Path(directory, program).exists() else None


def sidecar(name, role):
    if program := upstream(f"csi-{role}"):
        return image_of(name, {"sidecar": program.read_bytes()}, ["/sidecar"])
    # The image has no ld.so.cache, through which a library of a newer GCC is found.
    files = {path[1:] if path.startswith(("/usr/", "/lib")) else f"usr/lib/{os.path.basename(path)}":
             pathlib.Path(path).read_bytes() for path in python_files()}
    for path in (HERE / "sidecar.py", HERE / "api.py", HERE.parents[1] / "e2e/csi_client.py"):
        files[path.name] = path.read_bytes()
    files["descriptor"] = pathlib.Path(os.environ["CORRAL_CSI_DESCRIPTOR"]).read_bytes()
    return image_of(name, files, ["/usr/bin/python3", "/sidecar.py", role])


def newer_driver(name, archive):
    """The same image, with a mount.corral that ends in the bytes "newer"."""
    def files_of(contents):
        with tarfile.open(fileobj=io.BytesIO(contents)) as tar:
            return {entry.name: file.read() for entry in tar if (file := tar.extractfile(entry))}

    layout = files_of(pathlib.Path(archive).read_bytes())
    files = files_of(layout[json.loads(layout["manifest.json"])[0]["Layers"][0]])
    files["usr/sbin/mount.corral"] += b"newer"
    return image_of(name, files, ["/usr/sbin/corral-csi"])
