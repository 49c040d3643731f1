// Draws a `mermaid` code block in the colours of the current theme. Mermaid is large, so only pages
// with a diagram download it.

import mermaidUrl from '@mermaid-js/tiny/dist/mermaid.tiny.js?url'
import { useData } from 'vitepress'
import { defineComponent, h, onMounted, ref, watch } from 'vue'

interface Mermaid {
  initialize(options: object): void
  render(id: string, source: string): Promise<{ svg: string }>
}

/**
 * A wide diagram shrinks to this fraction of its size at most. Beyond that it scrolls, so that its
 * text stays legible on a phone.
 */
const SCALE_MIN = 0.6

let loading: Promise<Mermaid> | undefined
let diagrams = 0

function loadMermaid(): Promise<Mermaid> {
  loading ??= new Promise((resolve, reject) => {
    const script = document.createElement('script')
    script.src = mermaidUrl
    script.onload = () => resolve(Reflect.get(globalThis, 'mermaid'))
    script.onerror = () => {
      loading = undefined
      reject(new Error('Mermaid could not be downloaded'))
    }
    document.head.append(script)
  })

  return loading
}

/** Mermaid cannot read the palette's notations, such as `light-dark()`, so we paint a pixel. */
function themeColor(name: string): string {
  const probe = document.body.appendChild(document.createElement('span'))
  probe.style.color = `var(--vp-c-${name})`

  const pixel = document.createElement('canvas').getContext('2d') as CanvasRenderingContext2D
  pixel.fillStyle = getComputedStyle(probe).color
  pixel.fillRect(0, 0, 1, 1)
  probe.remove()

  const [red, green, blue] = pixel.getImageData(0, 0, 1, 1).data
  return `rgb(${red}, ${green}, ${blue})`
}

async function draw(source: string, darkMode: boolean): Promise<string> {
  const mermaid = await loadMermaid()
  const themeVariables = {
    darkMode,
    fontFamily: getComputedStyle(document.body).fontFamily,
    background: themeColor('bg'),
    primaryColor: themeColor('bg-soft'),
    primaryBorderColor: themeColor('brand-1'),
    primaryTextColor: themeColor('text-1'),
    lineColor: themeColor('text-2'),
    edgeLabelBackground: themeColor('bg'),
    clusterBkg: themeColor('bg'),
    clusterBorder: themeColor('border'),
    noteBkgColor: themeColor('bg-soft'),
    noteBorderColor: themeColor('border'),
    noteTextColor: themeColor('text-1'),
  }

  const options = {
    startOnLoad: false,
    suppressErrorRendering: true,
    theme: 'base',
    look: 'classic',
  }

  // These settings keep sequence diagrams narrow.
  const sequence = {
    wrap: true,
    mirrorActors: false,
    diagramMarginX: 16,
    width: 130,
    actorMargin: 50,
  }

  mermaid.initialize({ ...options, themeVariables, sequence })
  return (await mermaid.render(`diagram-${diagrams++}`, source)).svg
}

export const MermaidDiagram = defineComponent({
  props: { source: { type: String, required: true } },
  setup(props) {
    const { isDark } = useData()
    const svg = ref('')
    const source = () => decodeURIComponent(props.source)
    const redraw = async () => {
      svg.value = await draw(source(), isDark.value)
    }
    onMounted(redraw)
    watch([isDark, source], redraw, { flush: 'post' })

    return () => {
      // The source stands in for the diagram until it is drawn, and remains if drawing fails.
      if (!svg.value) {
        return h('figure', { class: 'diagram' }, h('pre', source()))
      }

      const width = Number(/max-width: ([\d.]+)px/.exec(svg.value)?.[1] ?? 0)
      const drawing = h('div', {
        innerHTML: svg.value,
        style: { minWidth: `${width * SCALE_MIN}px` },
      })

      return h('figure', { class: 'diagram', tabindex: 0 }, drawing)
    }
  },
})
