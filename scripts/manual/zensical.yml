# The settings of the site's generator. site.py adds the navigation, which it reads from the manual's indexes.
site_name: Kraft
docs_dir: pages
site_dir: html
extra_css: [site.css]
theme:
  font: false  # the theme would load its fonts from another host
  logo: icon.svg
  favicon: icon.svg
  features:
    - content.code.copy
    - navigation.footer
    - navigation.sections
    - navigation.tabs
    - search.highlight
    - toc.follow
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, toggle: {icon: lucide/sun, name: Use dark colours}}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, toggle: {icon: lucide/moon, name: Use light colours}}
# These add only what GitHub's Markdown has too, so that the pages stay readable in the repository.
markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - sane_lists
  - tables
  - toc:
      permalink: true
      slugify: {object: pymdownx.slugs.slugify, kwds: {case: lower}}  # GitHub's anchors
