/// Tells the layers above whether a freeze is holding changes up (locks/freezer.h).
#pragma once

namespace corral {

class Filesystem;

/// True from the moment a freeze starts to block changes on this node until the thaw. Freezer::frozen() is set later,
/// when the node has quiesced. It waits for nothing.
bool are_changes_frozen(Filesystem& filesystem);

}  // namespace corral
