/** The default theme, with diagrams. */

import { useData } from 'vitepress';
import DefaultTheme from 'vitepress/theme';
import { defineComponent, h, onMounted, ref, watchEffect } from 'vue';
// oxlint-disable-next-line import/no-unassigned-import -- Vite bundles the styles
import './style.css';

let diagramCount = 0;

const MermaidDiagram = defineComponent({
  props: { source: { type: String, required: true } },
  setup(props) {
    const { isDark } = useData();
    const svg = ref('');
    async function draw(source, theme) {
      const { default: mermaid } = await import('mermaid');
      mermaid.initialize({ startOnLoad: false, theme });
      ({ svg: svg.value } = await mermaid.render(`diagram-${diagramCount++}`, source));
    }
    onMounted(() => watchEffect(() => draw(decodeURIComponent(props.source), isDark.value ? 'dark' : 'default')));
    return () => h('div', { class: 'diagram', innerHTML: svg.value });
  },
});

export default {
  extends: DefaultTheme,
  enhanceApp({ app }) {
    app.component('MermaidDiagram', MermaidDiagram);
  },
};
