// Ties a graph to the life of a component.

import { useLayoutEffect, useRef, useState } from 'hono/jsx/dom'
import type { Topology } from '../responses.ts'
import { GraphView } from './graph-view.ts'

/** Draws the topology on the element that gets `canvas` as its `ref`. `onSelect` must not change. */
export function useGraph(topology: Topology, onSelect: (peer: string | undefined) => void) {
  const [view, setView] = useState<GraphView | undefined>(undefined)
  const canvas = useRef<HTMLCanvasElement>(null)

  useLayoutEffect(() => {
    const created = new GraphView(canvas.current as HTMLCanvasElement, onSelect)
    setView(created)
    return () => created.dispose()
  }, [])

  useLayoutEffect(() => view?.show(topology), [view, topology])

  return { canvas, view }
}
