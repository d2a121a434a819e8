# Builds the documentation site, which fails on a dead link. On main, it also publishes the site to GitHub Pages.
name: Documentation

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read
  pages: read

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-python@v7
        with:
          python-version: '3.15'
      - uses: actions/configure-pages@v6
        id: pages
        if: github.event_name == 'push'
      # This builds the type declarations, from which the library reference is generated.
      - run: npm ci
      - run: npm ci && npm run build
        working-directory: docs/.vitepress
        env:
          SITE_BASE: ${{ steps.pages.outputs.base_path }}
      - uses: actions/upload-pages-artifact@v5
        with:
          path: docs/.vitepress/dist

  # A separate job, so that the build tools never have the permission to publish.
  publish:
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 10
    concurrency: pages
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - uses: actions/deploy-pages@v5
        id: deployment
