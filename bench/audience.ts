// The subscribers of one contestant in subscribers.ts, and how their pages count traffic.

/** The totals of all subscribers so far. */
export interface Counts {
  /** What has passed through sockets and data channels. Each byte counts once. */
  readonly bytes: number
  /** The same, but with what DTLS and SCTP add to a data channel. */
  readonly framedBytes: number
  /** Connections between subscribers, which count at both ends. */
  readonly open: number
  readonly created: number
}

export interface Audience {
  publish(length: number): Promise<void>
  /** Returns how long each delivery since the last call has taken. */
  takeDeliveryTimesMs(): Promise<number[]>
  count(): Promise<Counts>
}

declare global {
  var countTraffic: () => Promise<Counts>
}

/** Runs in a page before its scripts, and defines `countTraffic`. */
export function observeTraffic(): void {
  const sizeOf = (data: unknown) => (data as ArrayBuffer).byteLength ?? (data as string).length
  let socketBytes = 0

  // A closed connection has no statistics, so we keep the last ones.
  const receivedBytes = new Map<RTCPeerConnection, { channels: number; transport: number }>()

  globalThis.WebSocket = class extends WebSocket {
    constructor(url: string | URL, protocols?: string | string[]) {
      super(url, protocols)
      this.addEventListener('message', ({ data }) => {
        socketBytes += sizeOf(data)
      })
    }

    override send(data: Parameters<WebSocket['send']>[0]): void {
      socketBytes += sizeOf(data)
      super.send(data)
    }
  }

  globalThis.RTCPeerConnection = class extends RTCPeerConnection {
    constructor(configuration?: RTCConfiguration) {
      super(configuration)
      receivedBytes.set(this, { channels: 0, transport: 0 })
    }
  }

  globalThis.countTraffic = async () => {
    const open = [...receivedBytes.keys()].filter((each) => each.connectionState === 'connected')

    await Promise.all(
      open.map(async (connection) => {
        const stats = [...(await connection.getStats()).values()]
        const bytesOf = (type: string) =>
          stats.reduce((sum, each) => sum + (each.type === type ? each.bytesReceived : 0), 0)

        receivedBytes.set(connection, {
          channels: bytesOf('data-channel'),
          transport: bytesOf('transport'),
        })
      }),
    )

    const all = [...receivedBytes.values()]
    return {
      bytes: all.reduce((sum, { channels }) => sum + channels, socketBytes),
      framedBytes: all.reduce((sum, { transport }) => sum + transport, socketBytes),
      open: open.length,
      created: all.length,
    }
  }
}
