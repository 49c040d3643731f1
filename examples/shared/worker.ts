// The app's server, which is a Cloudflare Worker. Add your own routes beside the edge.
import { Hono } from 'hono'
import { edge } from 'waypost/edge'

export * from 'waypost/edge/objects'

const app = new Hono()
app.mount('/edge', edge().fetch, { replaceRequest: false })

export default app
