// The functions of {fmt}, compiled into the programs in place of its shared library (tools/cmake/dependencies.cmake).
#include <fmt/format-inl.h>

// The headers of one release or another count on these to be found elsewhere.
template FMT_API void fmt::detail::vformat_to(buffer<char>&, string_view, format_args, locale_ref);
template FMT_API auto fmt::detail::thousands_sep_impl(locale_ref) -> thousands_sep_result<char>;
template FMT_API auto fmt::detail::decimal_point_impl(locale_ref) -> char;
template FMT_API auto fmt::detail::locale_ref::get<std::locale>() const -> std::locale;
template FMT_API auto fmt::detail::dragonbox::to_decimal(float) noexcept -> dragonbox::decimal_fp<float>;
template FMT_API auto fmt::detail::dragonbox::to_decimal(double) noexcept -> dragonbox::decimal_fp<double>;
