/// A whole node whose FUSE server serves a modelled kernel.
#pragma once

#include <memory>
#include <string>

#include "fs/fuse/front.h"
#include "test/sim/kernel/model_kernel.h"
#include "test/support/mounted_node.h"

namespace corral::sim {

struct ServedKernel {
  /// Creates the file that the kernels know, once the node has started.
  Task<Result<BlockNo>> create_file();
  /// Starts the FUSE server and mounts. `helpers` is the pace of the server's own calls.
  Task<Result<>> mount(FrontSettings settings, Pace helpers);
  Task<Result<>> unmount();
  /// What the kernel's threads and the node's requests wait for.
  std::string describe_waits() const;

  std::unique_ptr<ModelKernel> kernel;
  std::unique_ptr<test::MountedNode> node;
  std::unique_ptr<Front> front;
};

}  // namespace corral::sim
