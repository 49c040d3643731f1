// Measures how much work a page does per animation frame. It counts CPU time, so other processes on
// the machine do not affect the result.

import type { Page } from 'playwright-core'

interface TraceEvent {
  readonly name: string
  readonly pid: number
  readonly tid: number
  readonly ph: string
  readonly dur?: number
  readonly tdur?: number
  readonly args?: { readonly name?: string }
}

export interface Work {
  readonly frames: number
  /**
   * CPU time per frame on the page's main thread, in milliseconds: in total, and for scripts alone.
   */
  readonly perFrameMs: number
  readonly scriptPerFrameMs: number
  /** CPU time of the longest task on the page's thread. */
  readonly longestTaskMs: number
}

/** Measures the work of the page's thread while `act` runs. */
export async function workDuring(page: Page, act: () => Promise<void>): Promise<Work> {
  const session = await page.context().newCDPSession(page)
  await session.send('Performance.enable', { timeDomain: 'threadTicks' })

  const events: TraceEvent[] = []
  session.on('Tracing.dataCollected', ({ value }) =>
    events.push(...(value as unknown as TraceEvent[])),
  )

  const readMetricMs = async (name: string) => {
    const { metrics } = await session.send('Performance.getMetrics')
    return (metrics.find((metric) => metric.name === name)?.value ?? 0) * 1_000
  }
  const complete = new Promise((resolve) => session.once('Tracing.tracingComplete', resolve))
  await session.send('Tracing.start', {
    traceConfig: { includedCategories: ['toplevel', 'devtools.timeline'] },
  })

  const readCpuTimes = async () => ({
    taskMs: await readMetricMs('TaskDuration'),
    scriptMs: await readMetricMs('ScriptDuration'),
  })

  const before = await readCpuTimes()
  await act()
  const after = await readCpuTimes()

  await session.send('Tracing.end')
  await complete
  await session.detach()

  const frames = events.filter(({ name, ph }) => name === 'FireAnimationFrame' && ph === 'X').length
  const main = mainThread(events)
  const tasks = events.filter(({ pid, tid }) => `${pid} ${tid}` === main)

  return {
    frames,
    perFrameMs: (after.taskMs - before.taskMs) / frames,
    scriptPerFrameMs: (after.scriptMs - before.scriptMs) / frames,
    longestTaskMs: Math.max(...tasks.map(({ tdur = 0 }) => tdur / 1_000)),
  }
}

/** Returns the thread that drew the frames. */
function mainThread(events: readonly TraceEvent[]): string {
  const frame = events.find(({ name }) => name === 'FireAnimationFrame')
  if (frame === undefined) {
    throw new Error('the page drew nothing')
  }

  return `${frame.pid} ${frame.tid}`
}

export interface Drawn {
  /** Number of full redraws, detected by the background that each one paints first. */
  readonly pictures: number
  /** Number of stroke operations. Each one can draw any number of lines or outlines. */
  readonly strokes: number
}

/**
 * Counts the drawing operations on the graph in pages opened after this call. Unlike timings, these
 * counts are the same on every machine.
 */
export async function countDrawing(page: Page): Promise<() => Promise<Drawn>> {
  await page.addInitScript(() => {
    const drawn = { pictures: 0, strokes: 0 }
    Object.assign(window, { drawn })

    const counts = (method: 'fillRect' | 'stroke', what: keyof typeof drawn) => {
      const { prototype } = CanvasRenderingContext2D
      const original = prototype[method] as (
        this: CanvasRenderingContext2D,
        ...args: unknown[]
      ) => void
      prototype[method] = function (this: CanvasRenderingContext2D, ...args: unknown[]) {
        if (this.canvas.classList.contains('graph')) {
          drawn[what]++
        }

        return original.apply(this, args)
      } as never
    }

    counts('fillRect', 'pictures')
    counts('stroke', 'strokes')
  })

  return () => page.evaluate(() => ({ ...(window as unknown as { drawn: Drawn }).drawn }))
}
