#include "tools/corral/cluster/service_documents.h"

#include <array>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <filesystem>

#include <fcntl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/file_descriptor.h"
#include "base/process/process_start.h"

namespace corral {

namespace {
using nlohmann::json;
constexpr int kExportFormat = 1;
constexpr std::size_t kExportBytesMax = 2 * kMostServices * kMostDefinitionBytes;
constexpr std::array kInternalFields{"format", "move_to", "moves", "starts"};

Result<std::string> read_input(const std::string& path) {
  const FileDescriptor file(path == "-" ? dup(STDIN_FILENO) : open(path.c_str(), O_RDONLY | O_CLOEXEC));
  if (!file) return fail(errno, "{}: {}", path, std::strerror(errno));
  std::string text;
  std::array<char, 65536> bytes{};
  for (ssize_t got = 0; (got = read(file.get(), bytes.data(), bytes.size())) != 0;) {
    if (got < 0) return fail(errno, "{}: {}", path, std::strerror(errno));
    text.append(bytes.data(), static_cast<std::size_t>(got));
    if (text.size() > kExportBytesMax) return fail(EFBIG, "{}: is too long for definitions of services", path);
  }
  return text;
}

Result<Service> service_of(const json& document) {
  const auto name = document.find("name");
  if (name == document.end() || !name->is_string()) return fail(EINVAL, "a service has no \"name\"");
  Service named;
  named.name = name->get<std::string>();
  if (!is_service_name(named.name)) TRY_VOID(named.validate_fields());
  auto service = with_fields(named, document);
  if (!service) return std::unexpected(service.error().within("service " + named.name));
  return service;
}

Result<std::vector<Service>> services_in(const json& document, const std::string& path) {
  if (!document.contains("services")) {
    const std::string file = std::filesystem::path(path).filename();
    // `corral service show --json` has the document in a field.
    TRY(Service one, document.contains("format")
                         ? Service::parse(file.substr(0, file.rfind(kDefinitionEnding)), document.dump())
                         : service_of(document.value("definition", document)));
    return std::vector{std::move(one)};
  }
  if (document.value("format", json()) != kExportFormat || !document.at("services").is_array())
    return fail(EINVAL, "it is not an export of format {}, as corral service export writes it", kExportFormat);
  std::vector<Service> services;
  for (const json& one : document.at("services")) {
    TRY(Service service, service_of(one));
    services.push_back(std::move(service));
  }
  return services;
}

/// The variables may hold options, such as "code --wait".
Result<> run_editor(const std::string& path) {
  TRY(const pid_t editor,
      start_process("/bin/sh", {.arguments = {"-c", R"(eval "${VISUAL:-${EDITOR:-vi}}" '"$1"')", "sh", path},
                                .input = STDIN_FILENO}));
  int status = 0;
  if (waitpid(editor, &status, 0) != editor || status != 0)
    return fail(ECANCELED, "the editor has failed: set EDITOR, or change the service with options");
  return {};
}
}  // namespace

json document_of(const Service& service) {
  json document = json::parse(service.text());
  for (const char* field : kInternalFields)
    document.erase(field);
  document["name"] = service.name;
  return document;
}

json full_document_of(const Service& service) {
  json document = document_of(service);
  document["check_timeout_s"] = service.check_timeout.count();
  return document;
}

Result<Service> with_fields(const Service& service, json fields) {
  if (fields.value("name", json(service.name)) != service.name)
    return fail(EINVAL, "a service cannot be renamed: add a new one, and remove {}", service.name);
  fields.erase("name");
  for (const char* field : kInternalFields)
    if (fields.contains(field)) return fail(EINVAL, "\"{}\" is not a field of a definition", field);
  json stored = json::parse(service.text());
  stored.update(fields);
  TRY(Service changed, Service::parse(service.name, stored.dump()));
  // The target of the last move would outrank the new preferences.
  if (changed.prefer != service.prefer) changed.move_to.clear();
  return changed;
}

Result<json> read_document(const std::string& path) {
  TRY(const std::string text, read_input(path));
  // No document is deeper, and copying one takes stack for each level.
  constexpr int kDepthMax = 8;
  bool too_deep = false;
  const auto limit_depth = [&too_deep](int depth, json::parse_event_t, json&) {
    too_deep = too_deep || depth > kDepthMax;
    return !too_deep;
  };
  // Only the exception has the line and column of a mistake.
  try {
    json document = json::parse(text, limit_depth);
    if (too_deep || !document.is_object()) return fail(EINVAL, "{}: is not a JSON object with definitions", path);
    return document;
  } catch (const json::exception& error) {
    const std::string_view what = error.what();
    return fail(EINVAL, "{}: is not JSON:{}", path, what.substr(what.find(']') + 1));
  }
}

json export_of(const std::vector<Service>& services) {
  json list = json::array();
  for (const Service& service : services)
    list.push_back(document_of(service));
  return {{"format", kExportFormat}, {"services", std::move(list)}};
}

Result<std::vector<Service>> read_export(const std::string& path) {
  TRY(const json document, read_document(path));
  auto services = services_in(document, path);
  if (!services) return std::unexpected(services.error().within(path));
  return services;
}

Result<json> edit_document(const Service& service) {
  std::error_code error;
  std::string path = std::filesystem::temp_directory_path(error) / fmt::format("corral-{}-XXXXXX.json", service.name);
  const FileDescriptor file(mkostemps(path.data(), static_cast<int>(std::strlen(kDefinitionEnding)), O_CLOEXEC));
  const json before = full_document_of(service);
  const std::string text = before.dump(2) + "\n";
  if (!file || write(file.get(), text.data(), text.size()) != std::ssize(text))
    return fail(errno, "{}: {}", path, std::strerror(errno));
  if (const Result<> edited = run_editor(path); !edited) {
    unlink(path.c_str());
    return std::unexpected(edited.error());
  }
  Result<json> after = read_document(path);
  const Result<Service> valid = after ? with_fields(service, *after) : std::unexpected(after.error());
  if (!valid)
    return fail(EINVAL, "{}; nothing is changed: correct {}, then run corral service edit {} --file {}",
                valid.error().describe(), path, service.name, path);
  unlink(path.c_str());
  // A deleted field gets its default. An unchanged one must not undo what another command has done meanwhile.
  Service defaults;
  defaults.name = service.name;
  json changes = full_document_of(defaults);
  changes.update(*after);
  for (const auto& [name, value] : before.items())
    if (changes.at(name) == value) changes.erase(name);
  return changes;
}

}  // namespace corral
