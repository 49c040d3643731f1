// A local TCP proxy that adds latency, to reveal the round trips that are invisible when everything runs on one machine.

import { connect, createServer, type Socket } from 'node:net'

export interface DelayProxy {
  readonly port: number
  close(): void
}

/** Delays each direction by half of `roundTripMs`. A new connection first waits one full round trip, to simulate the TCP handshake. */
export async function delayProxy(port: number, roundTripMs: number): Promise<DelayProxy> {
  const sockets = new Set<Socket>()
  const server = createServer((near) => {
    const far = connect(port, '127.0.0.1')
    const openAtMs = performance.now() + roundTripMs
    for (const [from, to] of [
      [near, far],
      [far, near],
    ] as const) {
      sockets.add(from)
      from.setNoDelay(true)
      // Timers with different delays can fire out of order, so each one runs the oldest pending action.
      const acts: (() => void)[] = []
      const later = (act: () => void) => {
        acts.push(act)
        const atMs = Math.max(performance.now(), openAtMs) + roundTripMs / 2
        setTimeout(() => acts.shift()?.(), Math.max(0, atMs - performance.now()))
      }
      from.on('data', (bytes) => later(() => to.write(bytes)))
      from.on('end', () => later(() => to.end()))
      from.on('error', () => to.destroy())
      from.on('close', () => sockets.delete(from))
    }
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const address = server.address()
  if (typeof address !== 'object' || address === null) throw new Error('the proxy does not listen')
  return {
    port: address.port,
    close: () => {
      server.close()
      for (const socket of sockets) socket.destroy()
    },
  }
}
