/// A message for a Unix socket that carries a value and descriptors (SCM_RIGHTS). It allocates nothing, so a forked
/// child of a threaded process may use it.
#pragma once

#include <array>
#include <cstring>
#include <optional>

#include <sys/socket.h>

namespace corral {

/// The arguments of sendmsg(2) or recvmsg(2), for a payload of any length.
template <std::size_t kDescriptors>
class DescriptorFrame {
 public:
  using Descriptors = std::array<int, kDescriptors>;

  DescriptorFrame(void* payload, std::size_t bytes) : part_{payload, bytes} {
    header_.msg_iov = &part_;
    header_.msg_iovlen = 1;
    header_.msg_control = control_.data();
    header_.msg_controllen = control_.size();
  }
  DescriptorFrame(const DescriptorFrame&) = delete;
  DescriptorFrame& operator=(const DescriptorFrame&) = delete;
  ~DescriptorFrame() = default;

  /// Returns false, with errno set, if nothing was sent.
  bool send(int socket, const Descriptors& descriptors) {
    auto* rights = reinterpret_cast<cmsghdr*>(control_.data());
    rights->cmsg_level = SOL_SOCKET;
    rights->cmsg_type = SCM_RIGHTS;
    rights->cmsg_len = CMSG_LEN(sizeof(descriptors));
    std::memcpy(CMSG_DATA(rights), descriptors.data(), sizeof(descriptors));
    return sendmsg(socket, &header_, MSG_NOSIGNAL) >= 0;
  }

  /// Returns the payload's length, or 0 if no message with so many descriptors has arrived. `flags` are those of
  /// recvmsg(2). The caller owns the descriptors. With MSG_PEEK they are duplicates.
  std::size_t receive(int socket, int flags, Descriptors& descriptors) {
    const ssize_t length = recvmsg(socket, &header_, flags | MSG_CMSG_CLOEXEC);
    const cmsghdr* rights = length > 0 ? CMSG_FIRSTHDR(&header_) : nullptr;
    if (rights == nullptr || rights->cmsg_len != CMSG_LEN(sizeof(descriptors))) return 0;
    std::memcpy(descriptors.data(), CMSG_DATA(rights), sizeof(descriptors));
    return static_cast<std::size_t>(length);
  }

 private:
  iovec part_;
  alignas(cmsghdr) std::array<char, CMSG_SPACE(sizeof(Descriptors))> control_{};
  msghdr header_{};
};

template <class Value, std::size_t kDescriptors>
struct DescriptorMessage {
  bool send(int socket) { return DescriptorFrame<kDescriptors>(&value, sizeof(value)).send(socket, descriptors); }

  static std::optional<DescriptorMessage> receive(int socket, int flags) {
    DescriptorMessage message;
    DescriptorFrame<kDescriptors> frame(&message.value, sizeof(message.value));
    if (frame.receive(socket, flags, message.descriptors) == 0) return std::nullopt;
    return message;
  }

  Value value{};
  std::array<int, kDescriptors> descriptors{};
};

}  // namespace corral
