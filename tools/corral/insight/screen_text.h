/// Fits users' text into the columns of a terminal. All functions escape it first (base/quoted.h).
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

#include "fs/control/reports/cluster.h"

namespace corral {

/// Cuts the end, marks that with "+" as top(1) does, and pads to `columns`.
std::string fit_start(std::string_view text, std::size_t columns);
/// Cuts the beginning, and marks that with "...". It does not pad.
std::string fit_end(std::string_view text, std::size_t columns);
/// Whole lines. The first begins with `indent` spaces and the others with `hanging`. They break at spaces if they can.
std::string wrapped(std::string_view text, std::size_t columns, std::size_t indent, std::size_t hanging);

/// A paragraph for each missing node.
std::string missing_nodes_text(const reports::Survey& survey, std::size_t columns);

}  // namespace corral
