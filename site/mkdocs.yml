# The configuration of the manual's site, which site/build builds. hooks.py adds the navigation and the parser.
site_name: Isthmus
docs_dir: ../docs
site_dir: ../target/site
# Links name files, so that the pages can also be read without a web server. Only the search needs one.
use_directory_urls: false
hooks: [hooks.py]

theme:
  name: material
  # The theme would load its fonts from Google.
  font: false
  features: [content.code.copy, navigation.footer, navigation.prune, navigation.tabs, navigation.top, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: material/weather-night, name: Switch to dark colours}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: material/weather-sunny, name: Switch to light colours}
extra_css: [style.css]

markdown_extensions:
  - toc: {permalink: true, toc_depth: 3}

# The plugin writes the text of all sections into one file, and search.js searches that in the browser.
plugins: [search]

# With --strict, each of these warnings fails the build.
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
# These are the files outside docs/ that pages link to.
not_in_nav: /repository/
