/// Whether this build runs under ThreadSanitizer, which replaces some system calls and misses others.
#pragma once

#ifdef __has_feature
#define CORRAL_THREAD_SANITIZED __has_feature(thread_sanitizer)
#else
#define CORRAL_THREAD_SANITIZED 0
#endif
