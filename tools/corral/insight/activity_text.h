/// Lays the report of corral top --cluster out for a terminal. Pure.
#pragma once

#include <cstddef>
#include <string>
#include <vector>

#include "fs/control/reports/cluster.h"

namespace corral {

struct ActivityLayout {
  std::string order = "load";  ///< one of activity_order_names()
  std::size_t rows = 0;        ///< of each table; 0: ten, or what fits into `lines`
  std::size_t columns = 0;     ///< at least 80 are used
  std::size_t lines = 0;       ///< of the screen; 0: no limit
};

const std::vector<std::string>& activity_order_names();

/// Sorts the nodes, processes and files. If `rows` is given, it also drops the further processes and files.
void arrange_activity(reports::ClusterActivity& report, const ActivityLayout& layout);

/// `heading` is the first line.
std::string activity_text(reports::ClusterActivity report, const std::string& heading, const ActivityLayout& layout);

}  // namespace corral
