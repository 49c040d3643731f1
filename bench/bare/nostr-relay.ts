// The least that private messages (NIP-17) need of a Nostr relay: it stores each event, and sends
// it to the subscriber whom its `p` tag names. It verifies no signature, and has no limits.

import { DurableObject } from 'cloudflare:workers'

interface Env {
  readonly RELAY: DurableObjectNamespace<NostrRelay>
}

interface NostrEvent {
  readonly id: string
  readonly tags: readonly (readonly string[])[]
}

interface Subscription {
  readonly id: string
  readonly recipient: string
}

export class NostrRelay extends DurableObject<Env> {
  override fetch(): Response {
    const { 0: client, 1: server } = new WebSocketPair()
    this.ctx.acceptWebSocket(server)

    return new Response(null, { status: 101, webSocket: client })
  }

  override webSocketMessage(socket: WebSocket, message: string): void {
    const [type, subject, filter] = JSON.parse(message)
    if (type === 'EVENT') {
      this.#publish(socket, subject)
    } else if (type === 'REQ') {
      this.#subscribe(socket, { id: subject, recipient: filter['#p'][0] })
    }
  }

  override webSocketClose(socket: WebSocket): void {
    socket.close()
  }

  #publish(sender: WebSocket, event: NostrEvent): void {
    const recipient = event.tags.find(([name]) => name === 'p')?.[1]
    this.ctx.storage.kv.put(`${recipient}/${event.id}`, event)
    sender.send(JSON.stringify(['OK', event.id, true, '']))

    for (const socket of this.ctx.getWebSockets()) {
      const subscription: Subscription | null = socket.deserializeAttachment()
      const isOpen = socket.readyState === WebSocket.OPEN
      if (isOpen && subscription !== null && subscription.recipient === recipient) {
        socket.send(JSON.stringify(['EVENT', subscription.id, event]))
      }
    }
  }

  #subscribe(socket: WebSocket, subscription: Subscription): void {
    socket.serializeAttachment(subscription)

    for (const [, event] of this.ctx.storage.kv.list({ prefix: `${subscription.recipient}/` })) {
      socket.send(JSON.stringify(['EVENT', subscription.id, event]))
    }

    socket.send(JSON.stringify(['EOSE', subscription.id]))
  }
}

export default {
  fetch: (request: Request, env: Env) => env.RELAY.getByName('relay').fetch(request),
}
