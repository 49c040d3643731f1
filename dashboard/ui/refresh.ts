// Renders a component whose state lives in clients, and changes many times a second.

import { useLayoutEffect, useState } from 'hono/jsx/dom'

/** Round-trip times change without an event, so a visible page also renders at this interval. */
const REFRESH_MS = 1_000

/** Returns a function that renders the component again, at most once per animation frame. */
export function useRefresh(isVisible: boolean): () => void {
  // Nothing reads this state. Setting it to a new time is what causes a render.
  const [, setRenderedAt] = useState(0)
  const [refresh] = useState(() => {
    let animationFrame = 0

    return () => {
      cancelAnimationFrame(animationFrame)
      animationFrame = requestAnimationFrame(setRenderedAt)
    }
  })

  useLayoutEffect(() => {
    const timer = isVisible ? setInterval(refresh, REFRESH_MS) : undefined
    return () => clearInterval(timer)
  }, [isVisible])

  return refresh
}
