// CLI11 for the precompiled header of the programs. It is all inline functions, which run once in a process: optimizing
// them takes longer than compiling the programs' own code. The standard headers come first, so they stay optimized.
#pragma once

#include <fstream>
#include <iomanip>
#include <iostream>
#include <locale>
#include <numeric>

#ifdef __clang__
#pragma clang optimize off
#endif
#include <CLI/CLI.hpp>
#ifdef __clang__
#pragma clang optimize on
#endif
