/// Translates the mount options of ext4, XFS, OCFS2 and others. A leftover option in fstab should not stop the boot
/// after a migration to Corral.
#pragma once

#include <string_view>

namespace corral {

struct ForeignOption {
  enum class Fate {
    unknown,
    same,     ///< `text` is our equivalent option, or empty if none is needed
    ignored,  ///< it only tunes or describes the other filesystem
    refused,  ///< it needs a missing feature; `text` suggests an alternative
  };
  Fate fate = Fate::unknown;
  std::string_view text{};
  /// For `same`, any difference in behaviour.
  std::string_view difference{};
};

/// For `name` or `name=value`.
ForeignOption find_foreign_option(std::string_view name, std::string_view value);

}  // namespace corral
