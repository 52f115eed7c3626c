/// Lets a job continue after one of its parts has failed, and keeps the first error as the job's result.
#pragma once

#include <string>

#include "base/result.h"

namespace corral {

class FirstError {
 public:
  /// Returns whether the part has succeeded.
  template <class T>
  bool check(const Result<T>& part, const std::string& context = {}) {
    if (!part && result_) result_ = std::unexpected(context.empty() ? part.error() : part.error().within(context));
    return part.has_value();
  }
  const Result<>& result() const { return result_; }

 private:
  Result<> result_;
};

}  // namespace corral
