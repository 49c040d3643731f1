// Baseline versions of the compatibility servers. Each does only what is needed to deliver an
// honest client's message, with no checks or limits. They keep their state in memory, so each runs
// a timer that prevents hibernation.

import { DurableObject } from 'cloudflare:workers'

type Objects = Readonly<Record<string, DurableObjectNamespace<BareSockets>>>

const shardOf = (id: string) =>
  `${[...id].reduce((sum, character) => (sum * 131 + character.charCodeAt(0)) % 65_521, 0) % 16}`

class BareSockets extends DurableObject<Objects> {
  readonly sockets = new Map<string, WebSocket>()
  readonly ids = new Map<WebSocket, string>()
  readonly groups = new Map<string, Set<WebSocket>>()
  readonly timer = setInterval(() => {}, 60_000)

  override fetch(request: Request): Response {
    const { 0: client, 1: server } = new WebSocketPair()
    const query = new URL(request.url).searchParams
    const id = query.get('id') ?? query.get('_pk') ?? ''
    this.ctx.acceptWebSocket(server)
    this.sockets.set(id, server)
    this.ids.set(server, id)

    return new Response(null, { status: 101, webSocket: client })
  }

  deliver(id: string, text: string): void {
    this.sockets.get(id)?.send(text)
  }

  join(name: string, socket: WebSocket): Set<WebSocket> {
    const group = this.groups.get(name) ?? new Set()
    this.groups.set(name, group.add(socket))
    return group
  }
}

/**
 * A minimal PeerJS server. It is sharded over sixteen Durable Objects like ours, or runs as a
 * single object for all peer ids.
 */
export class BarePeerjs extends BareSockets {
  readonly stubs = new Map<string, DurableObjectStub<BareSockets>>()

  override webSocketMessage(from: WebSocket, data: string): Promise<void> | void {
    const { type, dst, payload } = JSON.parse(data)
    const text = JSON.stringify({ type, src: this.ids.get(from), dst, payload })

    if (this.sockets.has(dst)) {
      return this.deliver(dst, text)
    }

    const shard = shardOf(dst)
    const stub = this.stubs.get(shard) ?? this.env.BarePeerjs!.getByName(shard)
    this.stubs.set(shard, stub)

    return stub.deliver(dst, text)
  }
}

export class BareYWebrtc extends BareSockets {
  override webSocketMessage(from: WebSocket, data: string): void {
    const message = JSON.parse(data)
    if (message.type === 'subscribe') {
      this.join(message.topics[0], from)
      return
    }

    const subscribers = this.groups.get(message.topic) ?? new Set()
    message.clients = subscribers.size

    const text = JSON.stringify(message)
    for (const socket of subscribers) {
      socket.send(text)
    }
  }
}

export class BareTracker extends BareSockets {
  override webSocketMessage(from: WebSocket, data: string): void {
    const { action, info_hash, peer_id, offers = [] } = JSON.parse(data)
    const swarm = this.join(info_hash, from)
    from.send(
      JSON.stringify({ action, info_hash, interval: 30, complete: 0, incomplete: swarm.size }),
    )

    for (const socket of swarm) {
      if (socket !== from && offers.length > 0) {
        socket.send(JSON.stringify({ action, info_hash, peer_id, ...offers.pop() }))
      }
    }
  }
}

export class BareParty extends BareSockets {
  override webSocketMessage(from: WebSocket, data: string): void {
    for (const socket of this.ids.keys()) {
      if (socket !== from) {
        socket.send(data)
      }
    }
  }
}

export default {
  fetch(request: Request, env: Objects & { readonly CLASS: string; readonly ONE_OBJECT?: string }) {
    const { pathname, searchParams } = new URL(request.url)
    const id = searchParams.get('id')
    const name = id === null || env.ONE_OBJECT !== undefined ? pathname : shardOf(id)

    return env[env.CLASS]!.getByName(name).fetch(request)
  },
}
