// The server of an app that does not use Waypost yet. vite-apps.build.test.ts adds the edge to it.

import { DurableObject } from 'cloudflare:workers'
import { Hono } from 'hono'
import { secureHeaders } from 'hono/secure-headers'

export class Counter extends DurableObject {
  increment() {
    const count = (this.ctx.storage.kv.get('count') ?? 0) + 1
    this.ctx.storage.kv.put('count', count)
    return count
  }
}

const app = new Hono()
app.use(secureHeaders())
app.get('/api/count', async (c) => c.json(await c.env.COUNTER.getByName('only').increment()))
app.get('/api/planted', (c) => c.text(`planted-server-code ${c.env.PLANTED}`))

export default app
