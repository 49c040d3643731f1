// Patches the runtime, so that the simulated Cloudflare (platform.ts) notices the work that
// outlasts the event which started it: timers, sockets and streams.

import { invocations } from './accounting.ts'
import { clock } from './clock.ts'

export function installAttributionPatches(): void {
  // An object cannot hibernate while it has a pending timer.
  clock.setTimerHook(keepCurrentObjectAwake)

  patchAccept()
  patchReadableStream()
}

/** Keeps the object whose code is running awake, until the returned function is called. */
function keepCurrentObjectAwake(): (() => void) | undefined {
  return invocations.getStore()?.object?.keepAwake()
}

/**
 * An object cannot hibernate while it has a socket that it accepted without the hibernation API.
 */
function patchAccept(): void {
  const { accept } = WebSocket.prototype

  WebSocket.prototype.accept = function (...options) {
    accept.apply(this, options)

    const release = keepCurrentObjectAwake()
    if (release !== undefined) {
      this.addEventListener('close', release)
      this.addEventListener('error', release)
    }
  }
}

/**
 * workerd pulls a response's body outside the async context of its request. Without this patch, the
 * work of a long stream would escape the limits of that request.
 */
function patchReadableStream(): void {
  const AttributedStream = new Proxy(ReadableStream, {
    construct(Stream, args, newTarget) {
      const source: { pull?: (controller: unknown) => unknown } | undefined = args[0]
      const invocation = invocations.getStore()
      if (source?.pull !== undefined && invocation !== undefined) {
        const pull = source.pull.bind(source)
        source.pull = (controller) => invocations.run(invocation, () => pull(controller))
      }

      return Reflect.construct(Stream, args, newTarget)
    },
  })

  Object.assign(globalThis, { ReadableStream: AttributedStream })
}
