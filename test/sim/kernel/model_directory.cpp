#include "test/sim/kernel/model_directory.h"

#include <fcntl.h>
#include <sys/stat.h>

namespace corral::sim {

namespace {
void forget_other_inode(ModelKernel& kernel, std::uint64_t node) {
  kernel.other_inodes.extract(node);
  kernel.connection.submit({.opcode = FUSE_FORGET, .node = node, .arguments = wire(fuse_forget_in{.nlookup = 1})});
}
}  // namespace

DirectoryCall::~DirectoryCall() {
  for (const std::uint64_t node : looked_up_)
    forget_other_inode(kernel_, node);
}

Task<Result<Connection::Reply>> DirectoryCall::ask(std::uint32_t opcode, std::uint64_t node, std::string arguments) {
  Connection::Reply reply =
      co_await kernel_.connection.call(thread_, {.opcode = opcode, .node = node, .arguments = std::move(arguments)});
  if (reply.error != 0) co_return fail(reply.error);
  co_return reply;
}

/// fuse_lookup_name() and create_new_entry()
Task<Result<Connection::Reply>> DirectoryCall::ask_for_entry(std::uint32_t opcode, std::string arguments) {
  CO_TRY(Connection::Reply reply, co_await ask(opcode, FUSE_ROOT_ID, std::move(arguments)));
  if (const std::uint64_t node = reply.as<fuse_entry_out>().nodeid; node != 0) {
    looked_up_.push_back(node);
    kernel_.other_inodes.insert(node);
  }
  co_return reply;
}

Task<Result<fuse_entry_out>> DirectoryCall::look_up(std::string name) {
  thread_.where = "take the directory's lock";
  if (!lock_) lock_ = co_await kernel_.directory_lock.lock();
  CO_TRY(const Connection::Reply reply, co_await ask_for_entry(FUSE_LOOKUP, name + '\0'));
  co_return reply.as<fuse_entry_out>();
}

Task<Result<>> DirectoryCall::make(std::string name, std::uint32_t mode) {
  const std::string in = S_ISDIR(mode) ? wire(fuse_mkdir_in{.mode = mode, .umask = 0})
                                       : wire(fuse_mknod_in{.mode = mode, .rdev = 0, .umask = 0, .padding = 0});
  CO_TRY_VOID(co_await ask_for_entry(S_ISDIR(mode) ? FUSE_MKDIR : FUSE_MKNOD, in + name + '\0'));
  co_return Result<>{};
}

/// fuse_create_open(), fuse_flush() and fuse_release()
Task<Result<>> DirectoryCall::create(std::string name, std::uint32_t mode) {
  constexpr std::uint32_t kFlags = O_WRONLY | O_CREAT | O_EXCL;
  const fuse_create_in in{.flags = kFlags, .mode = mode, .umask = 0, .open_flags = 0};
  CO_TRY(const Connection::Reply reply, co_await ask_for_entry(FUSE_CREATE, wire(in) + name + '\0'));
  lock_.reset();
  const std::uint64_t node = reply.as<fuse_entry_out>().nodeid;
  const std::uint64_t handle =
      Connection::Reply{.bytes = reply.bytes.substr(sizeof(fuse_entry_out))}.as<fuse_open_out>().fh;
  const fuse_flush_in flush{.fh = handle, .unused = 0, .padding = 0, .lock_owner = thread_.descriptor_table};
  CO_TRY_VOID(co_await ask(FUSE_FLUSH, node, wire(flush)));
  // The RELEASE keeps the inode until its reply (fuse_release_end()).
  looked_up_.pop_back();
  const fuse_release_in release{.fh = handle, .flags = kFlags, .release_flags = 0, .lock_owner = 0};
  const auto forget = [&kernel = kernel_, node](const Connection::Reply&) { forget_other_inode(kernel, node); };
  kernel_.connection.submit(
      {.opcode = FUSE_RELEASE, .node = node, .arguments = wire(release), .background = true, .end = forget});
  co_return Result<>{};
}

Task<Result<>> DirectoryCall::link(std::uint64_t node, std::string name) {
  CO_TRY_VOID(co_await ask_for_entry(FUSE_LINK, wire(fuse_link_in{node}) + name + '\0'));
  co_return Result<>{};
}

Task<Result<>> DirectoryCall::remove(std::string name, bool is_directory) {
  CO_TRY_VOID(co_await ask(is_directory ? FUSE_RMDIR : FUSE_UNLINK, FUSE_ROOT_ID, name + '\0'));
  co_return Result<>{};
}

/// fuse_rename2()
Task<Result<>> DirectoryCall::rename(std::string from, std::string to, std::uint32_t flags) {
  const std::string in = flags == 0 ? wire(fuse_rename_in{.newdir = FUSE_ROOT_ID})
                                    : wire(fuse_rename2_in{.newdir = FUSE_ROOT_ID, .flags = flags, .padding = 0});
  CO_TRY_VOID(co_await ask(flags == 0 ? FUSE_RENAME : FUSE_RENAME2, FUSE_ROOT_ID, in + from + '\0' + to + '\0'));
  co_return Result<>{};
}

Task<Result<>> DirectoryCall::chmod(std::uint64_t node, std::uint32_t mode) {
  lock_.reset();
  fuse_setattr_in in{};
  in.valid = FATTR_MODE;
  in.mode = mode;
  CO_TRY_VOID(co_await ask(FUSE_SETATTR, node, wire(in)));
  co_return Result<>{};
}

}  // namespace corral::sim
