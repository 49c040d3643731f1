// Forwards UDP packets to a local port with a delay, to make a local server seem far away.

import { createSocket, type Socket } from 'node:dgram'

export interface SlowUdp extends Disposable {
  /** Host and port. */
  readonly address: string
  /** Number of packets received from clients. */
  readonly packets: number
}

/** Starts a UDP proxy that delays packets by `delayMs` in each direction. */
export async function slowUdp(host: string, toPort: number, delayMs: number): Promise<SlowUdp> {
  const front = createSocket('udp4')
  const backs = new Map<string, Socket>()
  let packets = 0
  let isClosed = false

  const later = (send: () => void) => {
    setTimeout(() => {
      if (!isClosed) {
        send()
      }
    }, delayMs)
  }

  front.on('message', (packet, { address, port }) => {
    packets++

    // Each client gets its own socket to the server, so that answers find their way back.
    const client = `${address}:${port}`
    const onAnswer = (answer: Buffer) => later(() => front.send(answer, port, address))
    const back = backs.get(client) ?? createSocket('udp4', onAnswer)
    backs.set(client, back)

    later(() => back.send(packet, toPort, '127.0.0.1'))
  })

  await new Promise<void>((resolve) => front.bind(0, host, resolve))
  return {
    address: `${host}:${front.address().port}`,
    get packets() {
      return packets
    },
    [Symbol.dispose]() {
      isClosed = true
      for (const socket of [front, ...backs.values()]) {
        socket.close()
      }
    },
  }
}
