// A partyserver application without Waypost. Its `Chat` class behaves like the partyserver class
// that the benchmark runs on our edge.

import {
  type Connection,
  type ConnectionContext,
  routePartykitRequest,
  Server,
  type WSMessage,
} from 'partyserver'

export class Chat extends Server {
  static override options = { hibernate: true }

  override onMessage(from: Connection, message: WSMessage): void {
    this.broadcast(message, [from.id])
  }
}

/** Sends each newcomer the names of all members, and the members the name of the newcomer. */
export class Lobby extends Server {
  static override options = { hibernate: true }

  override onConnect(newcomer: Connection, { request }: ConnectionContext): void {
    const name = new URL(request.url).searchParams.get('name')
    newcomer.setState({ name })

    const members = [...this.getConnections<{ name: string }>()]
    newcomer.send(JSON.stringify(members.map(({ state }) => state?.name)))
    this.broadcast(JSON.stringify([name]), [newcomer.id])
  }
}

export default { fetch: (request: Request) => routePartykitRequest(request) }
