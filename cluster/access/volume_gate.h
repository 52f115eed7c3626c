/// The one way in which programs open the device of a volume: they say what for, and are refused where that would harm
/// nodes that use the volume, or where the volume is of a newer version. (test/programs: no program calls open_device()
/// itself.)
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/event_loop.h"
#include "disk/storage_device.h"

namespace corral::cluster {

class VacancyWatch;

enum class Purpose : std::uint8_t {
  look,    ///< to read beside the nodes that use the volume, and to live with what changes meanwhile
  manage,  ///< to change what stands in the cluster area for operators, beside the nodes
  join,    ///< to become a node of the volume's cluster
  read,    ///< to read what must stand still, and write nothing; reads fail once a node has come
  write,   ///< to change a volume that no other program uses
  repair,  ///< the same as write, but the caller checks the size of the device itself
  format,  ///< to put something else in its place
  fill,    ///< to write a volume into a new file, which this program has made and holds
};

struct OpenedVolume {
  std::unique_ptr<StorageDevice> device;
  /// Nodes whose disk this one is a copy of; none for look, manage and join, which do not ask.
  std::vector<std::string> copied_from{};
  /// For read, where the volume is a cluster's: `device` as what it is (vacancy_watch.h). Else null.
  VacancyWatch* watch = nullptr;
};

/// Opens the device. For read, write and format no other program of this host has it, and no node of any host lives on
/// it: else EBUSY with their names. EPROTONOSUPPORT where the volume or its cluster area is of a newer version; nothing
/// was written then. For join and write, ENXIO if the device is shorter than the volume. `claimed`:
/// StorageOptions::claimed.
Task<Result<OpenedVolume>> open_volume(EventLoop& loop, std::string name, Purpose purpose, bool claimed = false);

/// For a device that was opened to be formatted, after a person has thought about it: EBUSY where nodes have begun to
/// use the volume meanwhile.
Task<Result<>> check_still_unused(EventLoop& loop, const OpenedVolume& volume);

/// For programs that write the cluster area anew: takes away what keeps others from the volume (sole_user.h), which
/// stands in the area. A node that begins to join in between finds another cluster there, and ends.
void give_up_sign(const OpenedVolume& volume);

/// For people: what to do with the copy before it is mounted; empty where it is none.
std::string next_step_for_copy(const OpenedVolume& volume);

}  // namespace corral::cluster
