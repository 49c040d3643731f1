// Lets a long loop yield to the event loop, at full speed even in a hidden tab.

/**
 * Resolves in the next turn of the event loop. We use a message because browsers delay timers by at
 * least 4 ms, or by 1 s in a hidden tab. Node delivers up to a thousand messages in one turn, so we
 * use `setImmediate` there.
 */
export function nextTurn(): Promise<void> {
  const { setImmediate } = globalThis as { setImmediate?: (run: () => void) => void }
  return new Promise((resolve) => {
    if (setImmediate !== undefined) {
      return setImmediate(resolve)
    }

    const { port1, port2 } = new MessageChannel()
    port1.onmessage = () => {
      port1.close()
      resolve()
    }
    port2.postMessage(null)
  })
}
