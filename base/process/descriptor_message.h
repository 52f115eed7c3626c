/// A message for a Unix socket that carries a value and descriptors (SCM_RIGHTS). It allocates nothing, so a forked
/// child of a threaded process may use it.
#pragma once

#include <array>
#include <cstring>
#include <optional>

#include <sys/socket.h>

namespace corral {

template <class Value, std::size_t kDescriptors>
struct DescriptorMessage {
  /// Returns false, with errno set, if nothing was sent.
  bool send(int socket) {
    Frame frame(value);
    auto* rights = reinterpret_cast<cmsghdr*>(frame.control.data());
    rights->cmsg_level = SOL_SOCKET;
    rights->cmsg_type = SCM_RIGHTS;
    rights->cmsg_len = CMSG_LEN(sizeof(descriptors));
    std::memcpy(CMSG_DATA(rights), descriptors.data(), sizeof(descriptors));
    return sendmsg(socket, &frame.header, MSG_NOSIGNAL) >= 0;
  }

  /// `flags` are those of recvmsg(2). The caller owns the descriptors. With MSG_PEEK they are duplicates.
  static std::optional<DescriptorMessage> receive(int socket, int flags) {
    DescriptorMessage message;
    Frame frame(message.value);
    if (recvmsg(socket, &frame.header, flags | MSG_CMSG_CLOEXEC) <= 0) return std::nullopt;
    const cmsghdr* rights = CMSG_FIRSTHDR(&frame.header);
    if (rights == nullptr || rights->cmsg_len != CMSG_LEN(sizeof(descriptors))) return std::nullopt;
    std::memcpy(message.descriptors.data(), CMSG_DATA(rights), sizeof(descriptors));
    return message;
  }

  Value value{};
  std::array<int, kDescriptors> descriptors{};

 private:
  struct Frame {
    explicit Frame(Value& payload) : part{&payload, sizeof(payload)} {
      header.msg_iov = &part;
      header.msg_iovlen = 1;
      header.msg_control = control.data();
      header.msg_controllen = control.size();
    }
    Frame(const Frame&) = delete;
    Frame& operator=(const Frame&) = delete;
    ~Frame() = default;

    iovec part;
    alignas(cmsghdr) std::array<char, CMSG_SPACE(kDescriptors * sizeof(int))> control{};
    msghdr header{};
  };
};

}  // namespace corral
