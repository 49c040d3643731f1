// A raw socket that sends and receives JSON, for edge tests.

import { exports } from 'cloudflare:workers'
import { expect } from 'vitest'

export async function jsonClient(path: string, headers: Readonly<Record<string, string>> = {}) {
  const { webSocket: socket } = await exports.default.fetch(`https://edge.example${path}`, {
    headers: { Upgrade: 'websocket', ...headers },
  })
  if (socket === null) {
    throw new Error(`the request to ${path} was not upgraded to a WebSocket`)
  }

  const unread: unknown[] = []
  socket.addEventListener('message', ({ data }) => {
    if (typeof data === 'string') {
      unread.push(JSON.parse(data))
    }
  })

  const closeReason = new Promise<string>((resolve) =>
    socket.addEventListener('close', ({ reason }) => resolve(reason)),
  )
  socket.accept()

  return {
    socket,
    unread,
    closeReason,
    send: (message: unknown) => socket.send(JSON.stringify(message)),
    async next(): Promise<unknown> {
      await expect.poll(() => unread.length, { interval: 5, timeout: 20_000 }).toBeGreaterThan(0)
      return unread.shift()
    },
  }
}
