/// What a host does in the liveness scenarios. A workload ends when it is told to, or at its first failed call.
#pragma once

#include <functional>
#include <string>

#include "test/support/mounted_node.h"

namespace corral::sim {

struct Workplace {
  test::MountedNode& node;
  std::string name;  ///< unique among all workloads and incarnations
  Random random;
  /// Called after each step. Returns false when the workload is to end.
  std::function<bool()> stepped;
};

/// Now and then creates, syncs and deletes a file in the directory that all hosts share.
Task<Result<>> share_directory(Workplace place);
/// Unpacks and deletes many small files.
Task<Result<>> churn_files(Workplace place);
/// Allocates and fills an image, and reads it with a deep queue.
Task<Result<>> stream_image(Workplace place);

}  // namespace corral::sim
