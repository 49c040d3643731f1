// The app's server, which is a Cloudflare Worker. A DAG needs the edge's optional agreements, and
// wrangler.jsonc lists the rooms that may have one.
import { Hono } from 'hono'
import { mount } from 'hono/mount'
import { edge } from 'waypost/edge'

export * from 'waypost/edge/agreement'
export * from 'waypost/edge/objects'

const app = new Hono()
app.all('/edge/*', mount(edge().fetch, { replaceRequest: false }))

export default app
