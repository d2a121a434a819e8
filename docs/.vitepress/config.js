// Builds the documentation site from the Markdown in docs/. The pages are written for GitHub, so everything that the
// site needs beyond that is done here, and none of it in the pages.
import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { defineConfig } from 'vitepress'
import { checkAnchors, copyLinkedFiles, repository, rewriteLinks, sourceUrl } from './links.js'

const fromHere = (path) => fileURLToPath(new URL(path, import.meta.url))

/** The navigation: a group for each heading of docs/README.md, with the page that each list item begins with. */
const sidebar = readFileSync(fromHere('../README.md'), 'utf8')
  .split(/^## /m)
  .slice(1)
  .map((section) => ({
    text: section.split('\n')[0],
    collapsed: false,
    items: Array.from(section.matchAll(/^- \[(.+?)\]\((.+?)\.md(#.+?)?\)/gm), ([, text, page, anchor = '']) => ({
      text,
      link: `/${page}${anchor}`,
    })),
  }))

/** The pages of library-reference.js. They are not VitePress's, so `target` keeps its router from loading them. */
const libraries = [
  { text: 'JavaScript API', link: '/api/javascript/index.html', target: '_self' },
  { text: 'Python API', link: '/api/python/carillon.html', target: '_self' },
]

/** Gives headings the same anchors as on GitHub, so that one link works in both places. */
const slugify = (title) =>
  title
    .toLowerCase()
    .replace(/[^\p{L}\p{N} _-]/gu, '')
    .replaceAll(' ', '-')

/** Draws Mermaid blocks, and keeps Vue from evaluating `{{ }}` in inline code. */
const renderCode = ({ renderer: { rules }, utils }) => {
  const { fence, code_inline: inline } = rules
  rules.fence = (tokens, i, ...rest) =>
    tokens[i].info === 'mermaid'
      ? `<MermaidDiagram source="${utils.escapeHtml(tokens[i].content)}" />`
      : fence(tokens, i, ...rest)
  rules.code_inline = (...args) => inline(...args).replace('<code', '<code v-pre')
}

/** On GitHub, docs/README.md lists the pages. The site has a sidebar for that, so it shows home.md in its place. */
const homePage = {
  name: 'home-page',
  enforce: 'pre',
  load: (id) => (resolve(id) === fromHere('../README.md') ? readFileSync(fromHere('home.md'), 'utf8') : undefined),
}

const bell = 'M8 1a5 5 0 0 0-5 5v4l-1.5 2h13L13 10V6a5 5 0 0 0-5-5zM6 13a2 2 0 0 0 4 0z'
const logoSvg = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16"><path fill="#2f6fd6" d="${bell}"/></svg>`
const logo = `data:image/svg+xml,${encodeURIComponent(logoSvg)}`

export default defineConfig({
  title: 'Carillon',
  description: 'A self-hosted real-time pub/sub server',
  base: `${process.env.SITE_BASE ?? ''}/`,
  head: [['link', { rel: 'icon', href: logo }]],
  srcExclude: ['examples/**'],
  rewrites: { 'README.md': 'index.md' },
  // The pages name addresses on localhost, where the reader's own servers run.
  ignoreDeadLinks: 'localhostLinks',
  markdown: {
    anchor: { slugify },
    attrs: { disable: true },
    languageAlias: { caddyfile: 'nginx', haproxy: 'nginx' },
    config: (markdown) => markdown.use(renderCode).use(rewriteLinks),
  },
  themeConfig: {
    logo,
    sidebar: [...sidebar, { text: 'Libraries', collapsed: false, items: libraries }],
    nav: sidebar.map(({ text, items }) => ({ text, link: items[0].link })),
    outline: [2, 3],
    search: { provider: 'local', options: { detailedView: true } },
    ...(repository && {
      socialLinks: [{ icon: 'github', link: repository }],
      editLink: { pattern: sourceUrl('docs/:path'), text: 'View the source of this page' },
    }),
  },
  vite: {
    plugins: [homePage],
    publicDir: fromHere('public'),
    // The pages are outside this folder, so they would not find its node_modules.
    resolve: { alias: [{ find: /^vue(\/server-renderer)?$/, replacement: `${fromHere('node_modules/vue')}$1` }] },
    // Mermaid is large, but only pages with a diagram load it.
    build: { chunkSizeWarningLimit: 2000 },
  },
  buildEnd({ outDir }) {
    checkAnchors(outDir)
    copyLinkedFiles(outDir)
  },
})
