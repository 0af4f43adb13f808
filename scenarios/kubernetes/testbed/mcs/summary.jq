# Turns Ginkgo's JSON report into one line for each spec, with the reason of each failure, and the totals.

# Returns the first line of a failure that is not boilerplate of Gomega, or all lines if they are the output of a command.
def reason:
    (. // "")
    | split("\n")
    | map(gsub("^\\s+|\\s+$"; ""))
    | map(select(test("^(|Timed out after .*|The function passed to .*|Expected|Unexpected error:|<.*>.*:)$") | not))
    | if .[0] == "Command output" then join(" ") | gsub("<string>: "; "") else .[0] // "" end;

def labels: [(.ContainerHierarchyLabels // [])[]?[]?] + (.LeafNodeLabels // []) | unique;

def place: "\(.FileName // "" | split("/") | last):\(.LineNumber)";

def spec: {
    state: .State,
    group: (labels | map(select(. == "Required" or . == "Optional")) | join(",")),
    seconds: (.RunTime / 1e9 | floor),
    name: ([(.ContainerHierarchyTexts // [])[], .LeafNodeText] | map(select(. != "")) | join(" ")),
    failure: (if .State == "passed" then "" else "\n    \(.Failure.Message | reason) [\(.Failure.Location // {} | place)]" end)
};

def count($state): map(select(.state == $state)) | length;

# A spec that skips itself has a message, and is listed. A spec that a flag has left out has none.
[.[].SpecReports[] | select(.LeafNodeType == "It" and (.State != "skipped" or (.Failure.Message // "") != "")) | spec]
| (sort_by(.state != "passed", .group != "Required", .name)[] | "\(.state) \(.group) \(.seconds) s: \(.name)\(.failure)"),
  (("Required", "Optional") as $group
   | map(select(.group == $group))
   | "\($group): \(count("passed")) of \(length) passed, \(count("skipped")) skipped")
