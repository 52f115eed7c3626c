/// The handler of each FUSE opcode, and what a request leaves behind if it gets no handler or its reply is not
/// delivered.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>

#include "fs/fuse/requests/attribute_requests.h"
#include "fs/fuse/requests/file_requests.h"
#include "fs/fuse/requests/name_requests.h"
#include "fs/fuse/requests/request_context.h"

namespace corral {

class RequestHandlers {
 public:
  explicit RequestHandlers(RequestContext& context);

  /// Adapts the table to the protocol that the context has agreed on.
  void adapt_to_protocol();
  bool knows(std::uint32_t opcode) const { return opcode < handlers_.size() && handlers_[opcode].run != nullptr; }
  /// Whether a request with a known opcode has all of its arguments.
  bool is_well_formed(const Message& message) const;
  /// The request must be well-formed, and the context must have a filesystem.
  Task<void> run(Request request);

  /// Replies in place of the handler. There is no filesystem, or the handle is of a lost incarnation.
  void refuse(Request request, bool is_serving);
  /// Any request fails, perhaps after it has made its change.
  void note_failure(const fuse_in_header& request, std::span<const std::byte> arguments);
  /// A request fails because the incarnation is lost. Returns the errno value for its reply.
  int note_loss(const fuse_in_header& request, std::span<const std::byte> arguments, int error);

  void save(SavedFront& saved) const { files_.save(saved); }
  void restore(const SavedFront& saved) { files_.restore(saved); }
  SyncRequests& syncs() { return syncs_; }

 private:
  struct Handler {
    Task<void> (*run)(RequestHandlers& handlers, Request request) = nullptr;
    std::size_t fixed_bytes = 0;  ///< of the structure that the arguments begin with
    unsigned names = 0;           ///< zero-terminated strings behind it
  };
  static std::array<Handler, protocol::kOpcodes> make_handlers();
  bool must_follow_direct_writes(const Request& request) const;
  Task<void> run_after_direct_writes(Request request);
  void take_back(const Channel::Unwanted& answer);

  RequestContext& context_;
  SyncRequests syncs_;
  FileRequests files_;
  NameRequests names_;
  AttributeRequests attributes_;
  std::array<Handler, protocol::kOpcodes> handlers_ = make_handlers();
};

}  // namespace corral
