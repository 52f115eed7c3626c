/// The scenarios of corral-sim in which whole nodes serve modelled kernels, and processes on all of them use one file.
///
/// | scenario | who writes (docs/guide/consistency.md) |
/// |---|---|
/// | kernel-a | several processes of one node |
/// | kernel-b | one process at a time on any node, by a file lock or by close and open |
/// | kernel-c | processes of all nodes at once |
/// | kernel-log | the same with appends and truncates, beside readers that are slow to apply the replies to READs |
/// | kernel | the seed decides |
/// | kernel-wait | the same with `onloss=wait`, where the OPEN of a direct writer stamps the file |
/// | kernel-gaps | the seed decides, and gaps in the request IDs make the server drop pages at close |
/// | kernel-cut | one process cuts and extends a mapped file, with short stalls and one slow link |
/// | kernel-image | the seed decides, and most writers use O_DIRECT, so that the kernel runs their writes in parallel |
/// | kernel-eof | the seed decides, and the newer kernels keep the page at the EOF locked during an append |
///
/// Bystanders on every node read, map, stat, chmod and link the file all the time, and some of them are starved. A
/// wrong result, an error and a call that never returns each fail the run. No node fails.
#pragma once

#include <array>
#include <string_view>

#include "test/sim/cluster/simulation.h"

namespace corral::sim {

inline constexpr std::array<std::string_view, 11> kKernelScenarios{
    "kernel",      "kernel-a",   "kernel-b",     "kernel-c",   "kernel-log",  "kernel-wait",
    "kernel-gaps", "kernel-cut", "kernel-image", "kernel-eof", "kernel-slots"};

/// The writers play one round for each second of `options.time`, however long their stalls make it.
SimulationReport simulate_kernels(const SimulationOptions& options, std::uint32_t nodes, DiskImage volume);

}  // namespace corral::sim
