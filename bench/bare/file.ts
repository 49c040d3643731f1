// The bare counterpart of an attachment: a Worker and a Durable Object that store the body of one
// request in SQLite, and stream it back. They have no access checks, allowance or expiry.

import { DurableObject } from 'cloudflare:workers'

const ROW_BYTES = 1_000_000

export class BareFile extends DurableObject {
  override async fetch({ method, body }: Request): Promise<Response> {
    if (method === 'PUT' && body !== null) {
      await this.store(body)
      return new Response(null, { status: 204 })
    }

    const { readable, writable } = new IdentityTransformStream()
    void this.send(writable.getWriter())
    return new Response(readable)
  }

  async store(body: ReadableStream): Promise<void> {
    const reader = body.getReader({ mode: 'byob' })

    for (let index = 0; ; index++) {
      const { value: row } = await reader.readAtLeast(ROW_BYTES, new Uint8Array(ROW_BYTES))
      if (row === undefined || row.length === 0) {
        return
      }

      this.ctx.storage.kv.put(`${index}`, row)
    }
  }

  async send(writer: WritableStreamDefaultWriter): Promise<void> {
    for (let index = 0; ; index++) {
      const row = this.ctx.storage.kv.get<Uint8Array>(`${index}`)
      if (row === undefined) {
        return writer.close()
      }

      await writer.write(row)
    }
  }
}

export default {
  fetch(request: Request, { FILES }: { readonly FILES: DurableObjectNamespace }) {
    return FILES.getByName(new URL(request.url).pathname).fetch(request)
  },
}
