/// The record of pods that were evicted from a fenced node. Such a pod must never write again, although its node may
/// return without knowing that Kubernetes has deleted it.
///
///     kubernetes/evictions/NODE/enabled   the node revokes all access to its claims before each rejoin
///     kubernetes/evictions/NODE/POD-UID   that pod gets no access again
///
/// The evicting node writes the record, and then checks that the other node is still out of the cluster. That node
/// joins, and then reads the record before it lets a pod in. So one of them sees the other.
#pragma once

#include <map>
#include <set>
#include <string>

#include "deploy/csi/shared_volume.h"

namespace corral::csi {

/// An object serves one request. Nodes have their names in Kubernetes.
class Evictions {
 public:
  using Pods = std::set<std::string>;  ///< by UID

  /// The volume must be mounted.
  static Result<Evictions> open(const SharedVolume& volume);

  /// If this succeeds, the pods never write to the volume again. It fails with FAILED_PRECONDITION unless the node is
  /// fenced and has enabled evictions. They may be on record even then, and must be deleted.
  Result<> evict(const std::string& node, const Pods& pods) const;
  /// Whether the node is fenced and has enabled evictions.
  Result<> check_evictable(const std::string& node) const;
  Result<Pods> pods_of(const std::string& node) const;

  /// These two are about this node.
  Result<> set_enabled(bool is_enabled) const;
  /// Removes the old records of pods that have no directory in kubelet's `pods_directory`.
  Result<> collect_garbage(const std::string& pods_directory) const;

 private:
  explicit Evictions(const SharedVolume& volume) : volume_(&volume) {}
  Result<FileDescriptor> make_directory_of(const std::string& node) const;

  const SharedVolume* volume_;
  FileDescriptor root_;
};

/// Whether the path is in the directory of one of these pods.
bool is_of_pods(const std::string& path, const Evictions::Pods& pods);

}  // namespace corral::csi
