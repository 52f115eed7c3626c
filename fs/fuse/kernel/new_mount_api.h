/// Constants of fsopen(2) and the other new mount calls. They are in linux/mount.h, which conflicts with
/// sys/mount.h before glibc 2.36.
#pragma once

namespace corral {

constexpr unsigned kMountCloseOnExec = 1;
constexpr unsigned kConfigSetFlag = 0;
constexpr unsigned kConfigSetString = 1;
constexpr unsigned kConfigCreate = 6;
constexpr unsigned kConfigReconfigure = 7;
constexpr unsigned kPickCloseOnExec = 1;
constexpr unsigned kPickEmptyPath = 8;
constexpr unsigned kOpenTreeClone = 1;
constexpr unsigned kMoveMountFromDescriptor = 4;

}  // namespace corral
