"""A gRPC client for any service that a protobuf descriptor defines. It shares no code with corral-csi."""

import grpc  # type: ignore
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory  # type: ignore
from google.protobuf import timestamp_pb2, wrappers_pb2  # type: ignore


class Client:
    """client.CreateVolume(name=..., ...) makes a call. Nested messages are given as dictionaries."""

    def __init__(self, descriptor_set, socket, timeout=120):
        self.timeout = timeout
        self.channel = grpc.insecure_channel(f"unix://{socket}", [
            ("grpc.use_local_subchannel_pool", 1), ("grpc.initial_reconnect_backoff_ms", 100),
            ("grpc.min_reconnect_backoff_ms", 5000), ("grpc.max_reconnect_backoff_ms", 200)])
        pool = descriptor_pool.DescriptorPool()
        for module in (descriptor_pb2, timestamp_pb2, wrappers_pb2):
            pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb)
        factory = message_factory.MessageFactory(pool)
        # Protobuf 4.22 has replaced the factory's method.
        class_of = getattr(message_factory, "GetMessageClass", None) or factory.GetPrototype
        self.methods = {}
        for file in descriptor_pb2.FileDescriptorSet.FromString(descriptor_set).file:
            pool.Add(file)
            for service in pool.FindFileByName(file.name).services_by_name.values():
                for method in service.methods:
                    self.methods[method.name] = (f"/{service.full_name}/{method.name}", class_of(method.input_type),
                                                 class_of(method.output_type))

    def __getattr__(self, name):
        path, request, reply = self.methods[name]
        call = self.channel.unary_unary(path, request.SerializeToString, reply.FromString)
        return lambda **fields: call(request(**fields), timeout=self.timeout)

    def is_ready(self):
        try:
            reply = self.Probe()
        except grpc.RpcError:
            return False
        return not reply.HasField("ready") or reply.ready.value
