/// Finds the deleted files whose space is not free because a node still uses them, for corral df --deleted.
/// It takes three rounds of questions:
///
///     deleted  Which of your inodes in use are deleted? Only one of several users may know that.
///     sizes    How large are these? Only a node that holds an inode's glock knows.
///     users    Which of your processes use the largest ones?
#pragma once

#include <stop_token>

#include "fs/mount/insight/insight_parts.h"

namespace corral {

Task<reports::DeletedFiles> survey_deleted(const InsightParts& parts, std::stop_token stop);

peers::Deleted report_deleted(const InsightParts& parts);
peers::Sizes report_sizes(const InsightParts& parts, const std::vector<std::uint64_t>& inodes);
Task<peers::Users> report_users(const InsightParts& parts, std::vector<std::uint64_t> inodes);

}  // namespace corral
