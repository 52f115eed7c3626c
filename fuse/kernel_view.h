/// The kernel's side of the mount as any process of the host sees it: what the protocol does not tell the front, and
/// what it cannot ask the kernel for.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>

#include <linux/fuse.h>

#include "base/clock.h"

namespace corral {

class KernelView {
 public:
  /// A regular file that the kernel knows. As long as there is one the mount is in use.
  class File {
   public:
    virtual ~File() = default;
    /// Has the kernel ask for the file's size, and take it in, while no process can write(2) to the file. Waits for
    /// those that do, for the answer, and for all pages that are locked: for helper threads.
    virtual void refresh() const = 0;
    /// What the kernel takes for the size. Waits for nothing.
    virtual std::uint64_t size() const = 0;
  };

  virtual ~KernelView() = default;
  /// By the numbers that the kernel was told. Null where the mount cannot be reached. Waits for answers.
  virtual std::unique_ptr<File> find(std::uint64_t node, std::uint32_t generation) const = 0;
  /// Whether the thread that sent a WRITE asked for RWF_APPEND, of which the request does not tell. Waits for nothing.
  /// None: it cannot be seen yet.
  virtual std::optional<bool> appends(std::uint32_t thread) const = 0;
  /// Whether a thread of this process that drops pages waits for one of them.
  virtual bool waits_for_page(std::uint32_t thread) const = 0;
  /// The processor time that a thread has had, if it runs or waits for nothing but a processor.
  virtual std::optional<Duration> run_time_if_ready(std::uint32_t /*thread*/) const { return std::nullopt; }
};

/// Whether the request is the one by which File::refresh() has the kernel ask.
bool is_refresh(const fuse_setattr_in& in, std::uint32_t thread);

/// Of a mount in the kernel, by its mount point.
class MountView final : public KernelView {
 public:
  explicit MountView(std::string directory) : directory_(std::move(directory)) {}
  std::unique_ptr<File> find(std::uint64_t node, std::uint32_t generation) const override;
  std::optional<bool> appends(std::uint32_t thread) const override;
  bool waits_for_page(std::uint32_t thread) const override;
  std::optional<Duration> run_time_if_ready(std::uint32_t thread) const override;

 private:
  std::string directory_;
};

}  // namespace corral
