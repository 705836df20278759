/** The default theme, with diagrams. */

import { useData } from 'vitepress';
import DefaultTheme from 'vitepress/theme';
import { defineComponent, h, onMounted, ref, watchEffect } from 'vue';
// oxlint-disable-next-line import/no-unassigned-import -- Vite bundles the styles
import './style.css';

/** A wide diagram shrinks to this fraction of its size, and then scrolls, so that its text stays readable. */
const MIN_SCALE = 0.7;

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
    return () => {
      const width = Number(/max-width: ([\d.]+)px/.exec(svg.value)?.[1] ?? 0);
      return h('div', { class: 'diagram', style: { '--min-width': `${MIN_SCALE * width}px` }, innerHTML: svg.value });
    };
  },
});

export default {
  extends: DefaultTheme,
  enhanceApp({ app }) {
    app.component('MermaidDiagram', MermaidDiagram);
  },
};
