// A partyserver application without Waypost. Its `Chat` class behaves like the partyserver class
// that the benchmark runs on our edge.

import { sign, verify } from 'hono/jwt'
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

/** One channel of a team's chat. It stores each post, and sends a newcomer the newest ones. */
export class Team extends Server {
  static override options = { hibernate: true }

  override onStart(): void {
    this.sql`CREATE TABLE IF NOT EXISTS posts (number INTEGER PRIMARY KEY, json TEXT)`
  }

  override onConnect(newcomer: Connection): void {
    const rows = this.sql<{ json: string }>`SELECT json FROM posts ORDER BY number DESC LIMIT 50`
    newcomer.send(`[${rows.map(({ json }) => json).reverse()}]`)
  }

  override onMessage(_from: Connection, message: WSMessage): void {
    this.#post(String(message))
  }

  override async onRequest(request: Request): Promise<Response> {
    this.#post(await request.text())
    return new Response()
  }

  #post(json: string): void {
    this.sql`INSERT INTO posts (json) VALUES (${json})`
    this.broadcast(`[${json}]`)
  }
}

const TOKEN_SECRET = 'the secret of a benchmark'

/** Only `Team` has logins. */
async function refuseStrangers(request: Request): Promise<Response | undefined> {
  const { pathname, searchParams } = new URL(request.url)
  if (!pathname.startsWith('/parties/team/')) {
    return undefined
  }

  const user = await verify(searchParams.get('token') ?? '', TOKEN_SECRET, 'HS256').catch(() => {})
  return user ? undefined : new Response(null, { status: 401 })
}

export default {
  async fetch(request: Request) {
    // The query stands in for a session's cookie.
    const { pathname, searchParams } = new URL(request.url)
    if (pathname === '/api/login') {
      return new Response(await sign({ sub: searchParams.get('user') }, TOKEN_SECRET, 'HS256'))
    }

    return (await refuseStrangers(request)) ?? routePartykitRequest(request)
  },
}
