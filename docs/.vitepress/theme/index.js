// The default theme, and a component that draws a Mermaid diagram in the reader's colour scheme.
import { useData } from 'vitepress'
import DefaultTheme from 'vitepress/theme'
import { h, ref, watchPostEffect } from 'vue'
import './style.css'
import './home.css'

let diagrams = 0

const MermaidDiagram = {
  props: ['source'],
  setup(props) {
    const { isDark } = useData()
    const svg = ref('')
    // Mermaid measures text, so it needs a browser. Vue does not run this effect while it builds the site.
    watchPostEffect(async () => {
      const theme = isDark.value ? 'dark' : 'neutral'
      const { default: mermaid } = await import('mermaid')
      mermaid.initialize({ startOnLoad: false, theme })
      svg.value = (await mermaid.render(`diagram-${diagrams++}`, props.source)).svg
    })
    return () => h('div', { class: 'diagram', innerHTML: svg.value })
  },
}

export default {
  extends: DefaultTheme,
  enhanceApp({ app }) {
    app.component('MermaidDiagram', MermaidDiagram)
  },
}
