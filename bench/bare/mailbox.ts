// The bare counterpart of a mailbox: a Durable Object that stores each message in a row, and returns the messages in
// order. Storing a message takes one HTTP request and one insert. There are no owners, proofs, priorities, limits or
// expiry.

import { DurableObject } from 'cloudflare:workers'

export class BareMailbox extends DurableObject {
  constructor(ctx: DurableObjectState, env: object) {
    super(ctx, env)
    ctx.storage.sql.exec(
      'CREATE TABLE IF NOT EXISTS messages (seq INTEGER PRIMARY KEY, envelope BLOB NOT NULL)',
    )
  }

  override async fetch(request: Request): Promise<Response> {
    switch (request.method) {
      case 'POST':
        this.insert(await request.arrayBuffer())
        return new Response(null, { status: 201 })
      case 'DELETE':
        return this.take(Number(request.headers.get('up-to')))
      default:
        return this.read(Number(request.headers.get('limit')))
    }
  }

  insert(envelope: ArrayBuffer): void {
    this.ctx.storage.sql.exec('INSERT INTO messages (envelope) VALUES (?)', envelope)
  }

  /** Returns the oldest messages in one response body. The `last` header holds the sequence number of the last message. */
  read(limit: number): Response {
    const query = 'SELECT seq, envelope FROM messages ORDER BY seq LIMIT ?'
    const messages = this.ctx.storage.sql.exec<{ seq: number; envelope: ArrayBuffer }>(query, limit).toArray()
    const headers = { last: String(messages.at(-1)?.seq ?? 0) }
    return new Response(new Blob(messages.map(({ envelope }) => envelope)), { headers })
  }

  take(upTo: number): Response {
    this.ctx.storage.sql.exec('DELETE FROM messages WHERE seq <= ?', upTo)
    return new Response(null, { status: 204 })
  }
}
