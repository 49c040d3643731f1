// A raw socket to a compatibility route. It records the frames that it receives.

import { exports } from 'cloudflare:workers'

export async function compatClient(path: string, headers: Readonly<Record<string, string>> = {}) {
  const { webSocket: socket } = await exports.default.fetch(`https://edge.example/compat/${path}`, {
    headers: { Upgrade: 'websocket', ...headers },
  })
  if (socket === null) {
    throw new Error(`the request to ${path} was not upgraded to a WebSocket`)
  }

  const frames: (ArrayBuffer | string)[] = []
  socket.binaryType = 'arraybuffer'
  socket.addEventListener('message', ({ data }) => void frames.push(data))

  const closed = new Promise<string>((resolve) =>
    socket.addEventListener('close', ({ reason }) => resolve(reason)),
  )
  socket.accept()

  return { socket, frames, closed }
}
