#include "fs/snapshot/message.h"

namespace corral::snapshot {

std::string_view name_of(EndCause cause) {
  switch (cause) {
    case EndCause::none:
      return "";
    case EndCause::finished:
      return "finished";
    case EndCause::not_taken:
      return "not-taken";
    case EndCause::store_full:
      return "store-full";
    case EndCause::store_failed:
      return "store-failed";
    case EndCause::no_reply:
      return "no-reply";
    case EndCause::host_lost:
      return "host-lost";
    case EndCause::view_lost:
      return "view-lost";
    case EndCause::older_node:
      return "older-node";
  }
  return "unknown";
}

}  // namespace corral::snapshot
