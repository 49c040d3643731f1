// The app's server, which is a Cloudflare Worker. Add your own routes beside the edge.
import { Hono } from 'hono'
import { mount } from 'hono/mount'
import { edge } from 'waypost/edge'

export * from 'waypost/edge/objects'

const app = new Hono()
app.all('/edge/*', mount(edge().fetch, { replaceRequest: false }))

export default app
