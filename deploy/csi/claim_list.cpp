#include "deploy/csi/claim_list.h"

#include <algorithm>
#include <filesystem>
#include <set>

#include <fcntl.h>
#include <nlohmann/json.hpp>

#include "base/quoted.h"
#include "deploy/csi/claims.h"
#include "deploy/csi/driver.h"
#include "deploy/csi/files.h"
#include "deploy/csi/status.h"
#include "deploy/csi/tree_cursor.h"

namespace corral::csi {

namespace {

struct ListedClaim {
  ClaimId id;
  ClaimRecord record;
  std::uint64_t used_bytes = 0;
  std::uint64_t used_inodes = 0;
};

struct ListOptions {
  std::string mount_point;
  std::string format;
  std::string volume;
  std::string storage_class = "corral";
};

Result<ListOptions> parse_list_options(std::span<const std::string> arguments) {
  ListOptions options;
  for (std::size_t at = 0; at < arguments.size(); ++at) {
    const std::string& word = arguments[at];
    if ((word == "--json" || word == "--manifests") && options.format.empty())
      options.format = word;
    else if ((word == "--volume" || word == "--storage-class") && at + 1 < arguments.size())
      (word == "--volume" ? options.volume : options.storage_class) = arguments[++at];
    else if (!word.starts_with('-') && options.mount_point.empty())
      options.mount_point = word;
    else
      return refuse(Status::invalid_argument, "claims does not expect {} here", word);
  }
  if (options.mount_point.empty()) return refuse(Status::invalid_argument, "claims needs a volume's mount point");
  std::error_code error;
  const std::filesystem::path path = std::filesystem::canonical(options.mount_point, error);
  if (const auto mount = top_mount_on(path); !mount || !mount->is_corral() || mount->root != "/")
    return fail(EINVAL, "no Corral volume is mounted on {}; use another node, or mount it", options.mount_point);
  if (options.volume.empty()) options.volume = path.filename();
  if (!is_plain_name(options.volume, kMostVolumeNameBytes))
    return refuse(Status::invalid_argument, "give the volume's name in volumes.json with --volume");
  return options;
}

Result<ListedClaim> read_listed(const FileDescriptor& root, const ClaimId& id) {
  TRY(const FileDescriptor claim, open_directory(root, "kubernetes/claims/" + id.name));
  TRY(ClaimRecord record, read_record(claim, id.name));
  TRY(const FileDescriptor data, open_directory(claim, "data"));
  TRY(const Usage usage, usage_of(data));
  return ListedClaim{id, std::move(record), usage.bytes, usage.inodes};
}

void print_claim_table(const std::vector<ListedClaim>& claims) {
  constexpr std::string_view kRow = "{:<48} {:>10} {:>10} {:>10}  {}\n";
  fmt::print(kRow, "ID", "used MiB", "size MiB", "inodes", "claim");
  for (const auto& [id, record, bytes, inodes] : claims)
    fmt::print(kRow, escaped(id.text()), bytes >> 20, record.capacity_bytes >> 20, inodes,
               record.name.empty() ? "-" : escaped(record.name_space + "/" + record.name));
}

nlohmann::json claims_as_json(const std::vector<ListedClaim>& claims) {
  nlohmann::json list = nlohmann::json::array();
  for (const auto& [id, record, bytes, inodes] : claims)
    list.push_back({{"id", id.text()},
                    {"name", record.name},
                    {"namespace", record.name_space},
                    {"access_modes", record.access_modes},
                    {"capacity_bytes", record.capacity_bytes},
                    {"used_bytes", bytes},
                    {"used_inodes", inodes}});
  return list;
}

/// Each volume is reserved for a claim, so that no stranger binds it, and is retained, so that a mistake deletes
/// nothing. A name that is unknown, or that a retained predecessor had too, is left to the administrator.
nlohmann::json claims_as_manifests(const std::vector<ListedClaim>& claims, const std::string& storage_class) {
  using nlohmann::json;
  std::multiset<std::string> names;
  for (const ListedClaim& claim : claims)
    names.insert(claim.record.name_space + "/" + claim.record.name);
  json items = json::array();
  for (const auto& [id, record, bytes, inodes] : claims) {
    const std::string name = id.name.substr(id.name.starts_with('_') ? 1 : 0);
    const bool is_named = !record.name.empty() && names.count(record.name_space + "/" + record.name) == 1;
    const json owner{{"namespace", is_named ? record.name_space : "corral-csi"},
                     {"name", is_named ? record.name : name}};
    const json size{{"storage", std::to_string(record.capacity_bytes)}};
    const json modes = record.access_modes.empty() ? json::array({"ReadWriteOnce"}) : json(record.access_modes);
    items.push_back(
        {{"apiVersion", "v1"},
         {"kind", "PersistentVolume"},
         {"metadata", {{"name", name}, {"annotations", {{"pv.kubernetes.io/provisioned-by", kDriverName}}}}},
         {"spec",
          {{"accessModes", modes},
           {"capacity", size},
           {"claimRef", owner},
           {"csi", {{"driver", kDriverName}, {"volumeHandle", id.text()}}},
           {"mountOptions", record.mount_options},
           {"persistentVolumeReclaimPolicy", "Retain"},
           {"storageClassName", storage_class}}}});
    if (!is_named) {
      fmt::print(stderr, "corral-csi: {} has no unique claim name; edit its claimRef and accessModes\n", escaped(name));
      continue;
    }
    items.push_back({{"apiVersion", "v1"},
                     {"kind", "PersistentVolumeClaim"},
                     {"metadata", owner},
                     {"spec",
                      {{"accessModes", modes},
                       {"resources", {{"requests", size}}},
                       {"storageClassName", storage_class},
                       {"volumeName", name}}}});
  }
  return {{"apiVersion", "v1"}, {"kind", "List"}, {"items", std::move(items)}};
}

}  // namespace

Result<> list_claims(std::span<const std::string> arguments) {
  TRY(const ListOptions options, parse_list_options(arguments));
  const FileDescriptor root(open(options.mount_point.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  if (!root) return fail_errno("{}", options.mount_point);
  TRY(const std::set<std::string> names, names_in(root, "kubernetes/claims"));
  std::vector<ListedClaim> claims;
  Result<> outcome;
  for (const std::string& name : names) {
    if (Result<ListedClaim> claim = read_listed(root, {options.volume, name})) {
      claims.push_back(*std::move(claim));
    } else {
      fmt::print(stderr, "corral-csi: {}: {}\n", escaped(name), claim.error().describe());
      outcome = fail(EIO, "the list is incomplete");
    }
  }
  if (options.format.empty()) {
    print_claim_table(claims);
  } else {
    const nlohmann::json all =
        options.format == "--json" ? claims_as_json(claims) : claims_as_manifests(claims, options.storage_class);
    fmt::print("{}\n", all.dump(2, ' ', false, nlohmann::json::error_handler_t::replace));
  }
  return outcome;
}

}  // namespace corral::csi
