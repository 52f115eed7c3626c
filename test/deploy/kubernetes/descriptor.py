"""Extracts kubelet's protobuf descriptors of CSI and of plugin registration, and checks ours against them.

    descriptor.py KUBELET OUTPUT"""

import pathlib
import re
import sys
import zlib

from google.protobuf import descriptor_pb2  # type: ignore

from csi_support import own_descriptor


def candidates(program, package):
    """Byte strings that start with a file descriptor. Go's older generator compresses it, and the newer does not."""
    for match in re.finditer(b"\x1f\x8b\x08\0\0\0\0\0\x02\xff", program):
        try:
            yield zlib.decompressobj(31).decompress(program[match.start():match.start() + 200000])
        except zlib.error:
            pass
    marker = b".proto\x12" + bytes([len(package)]) + package.encode()
    for match in re.finditer(re.escape(marker), program):
        end_of_name = match.start() + len(b".proto")
        for length in range(1, 128):
            start = end_of_name - length - 2
            if program[start:start + 2] == bytes([0x0a, length]):
                yield program[start:program.index(b"b\x06proto3", start) + 8]


def extract(program, package):
    marker = b"\x12" + bytes([len(package)]) + package.encode()
    for candidate in candidates(program, package):
        if marker in candidate[:200]:
            return descriptor_pb2.FileDescriptorProto.FromString(candidate)
    sys.exit(f"kubelet has no descriptor of {package}")


def facts(file):
    """What must agree: the methods, the number and type of each field, and each value of an enumeration."""
    def of_message(scope, message):
        name = f"{scope}.{message.name}"
        yield from ((name, field.name, field.number, field.type, field.label) for field in message.field)
        yield from ((name, kind.name, value.name, value.number) for kind in message.enum_type for value in kind.value)
        for nested in message.nested_type:
            yield from of_message(name, nested)

    yield from ((service.name, method.name) for service in file.service for method in service.method)
    for message in file.message_type:
        if message.name not in ("Int64Value", "BoolValue", "Timestamp"):
            yield from of_message(file.package, message)


def main():
    program = pathlib.Path(sys.argv[1]).read_bytes()
    extracted = descriptor_pb2.FileDescriptorSet()
    for ours in descriptor_pb2.FileDescriptorSet.FromString(own_descriptor()).file:
        extracted.file.append(extract(program, ours.package))
        if wrong := set(facts(ours)) - set(facts(extracted.file[-1])):
            sys.exit(f"{ours.name} differs from kubelet's descriptor: {wrong}")
        print(f"{ours.name}: {len(set(facts(ours)))} definitions agree with kubelet's")
    pathlib.Path(sys.argv[2]).write_bytes(extracted.SerializeToString())


if __name__ == "__main__":
    main()
