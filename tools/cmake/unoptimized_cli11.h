// CLI11 for the tools' precompiled header. Its inline functions run once per process, and optimizing them takes longer
// than compiling the tools' own code. The standard headers come first, so they stay optimized.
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
