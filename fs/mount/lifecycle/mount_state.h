/// The phase of a mount in this process. It does no I/O, and asserts that every transition is one of these:
///
///     starting                       -> serving, restarted, cancelled
///     serving                       <-> upgrading
///     serving, upgrading, restarted  -> lost -> rejoining -> serving
///     any usable phase               -> stopping
///
/// A successful upgrade has no transition, because the new program begins at `starting`.
#pragma once

#include <cstdint>

namespace corral {

enum class MountPhase : std::uint8_t {
  starting,   ///< mounts the volume, or takes over another process's mount
  serving,    ///< an incarnation serves the kernel's requests
  upgrading,  ///< the same, while an upgrade checks the new program or waits for a moment of rest
  restarted,  ///< has taken over a mount without its incarnation, after a crash or an interrupted upgrade
  lost,       ///< the incarnation has ended; a mount that may not rejoin stays here
  rejoining,  ///< starts incarnations until one serves
  stopping,   ///< the kernel has disconnected
  cancelled,  ///< stops without ever having been usable
};

class MountState {
 public:
  static bool allows(MountPhase from, MountPhase to);

  bool is(MountPhase phase) const { return phase_ == phase; }
  /// True once the start has succeeded.
  bool has_started() const { return !is(MountPhase::starting) && !is(MountPhase::cancelled); }
  /// True if no further incarnation follows.
  bool is_ending() const { return is(MountPhase::stopping) || is(MountPhase::cancelled); }

  /// The phase may change while a coroutine is suspended, so callers check is_ending() after they resume.
  void enter(MountPhase next);
  /// Enters `stopping` or `cancelled`. This is possible in every phase.
  void stop();

 private:
  MountPhase phase_ = MountPhase::starting;
};

}  // namespace corral
