// A Worker with routes of its own beside the edge. A request is served from a matching file if
// there is one, and otherwise by this app. wrangler.jsonc declares the bindings.
import { type Context, Hono } from 'hono'
import { bodyLimit } from 'hono/body-limit'
import { html } from 'hono/html'
import { ipRestriction } from 'hono/ip-restriction'
import { type JwtVariables, jwt, sign } from 'hono/jwt'
import { mount } from 'hono/mount'
import { proxy } from 'hono/proxy'
import { secureHeaders } from 'hono/secure-headers'
import { timeout } from 'hono/timeout'
import { edge } from 'waypost/edge'

export * from 'waypost/edge/objects'

interface Env {
  readonly JWT_SECRET: string
  readonly UPSTREAM_URL: string
  readonly LOGINS: RateLimit
  readonly IMAGES: ImagesBinding
}

const app = new Hono<{ Bindings: Env; Variables: JwtVariables<{ sub: string }> }>()
const addressOf = (c: Context) => c.req.header('CF-Connecting-IP') ?? '127.0.0.1'

// Headers, and a request filter.
app.use(secureHeaders())
app.use(ipRestriction(addressOf, { denyList: ['203.0.113.0/24'] }))

// The edge has its own size limits and cache rules, so it comes before ours.
app.all('/edge/*', mount(edge().fetch, { replaceRequest: false }))

app.use(bodyLimit({ maxSize: 1_000_000 }))

// Cloudflare may cache a response without this header, and then show it to another user.
app.use(async (c, next) => {
  await next()
  if (!c.res.headers.has('Cache-Control')) {
    c.header('Cache-Control', 'no-store')
  }
})

// A rate limit. This demo has no login: a real one checks a password here.
app.post('/auth/login', async (c) => {
  const { success } = await c.env.LOGINS.limit({ key: addressOf(c) })
  if (!success) {
    return c.text('Too many logins. Try again in a minute.', 429)
  }

  return c.text(
    await sign({ sub: 'ada', exp: Math.floor(Date.now() / 1000) + 3600 }, c.env.JWT_SECRET),
  )
})

// A route that needs a valid token. Before you deploy, run
// `npx wrangler secret put JWT_SECRET`.
app.use('/api/me', (c, next) => jwt({ secret: c.env.JWT_SECRET, alg: 'HS256' })(c, next))
app.get('/api/me', (c) => c.json({ user: c.get('jwtPayload').sub }))

// Image resizing.
app.post('/api/thumbnail', async (c) => {
  if (c.req.raw.body === null) {
    return c.text('Send an image.', 400)
  }

  const image = c.env.IMAGES.input(c.req.raw.body).transform({ width: 64 })
  return (await image.output({ format: 'image/webp' })).response()
})

// A rendered page. Cloudflare caches it for an hour, or until the next deploy.
app.get('/hello/:name', (c) => {
  c.header('Cache-Control', 'public, max-age=0, s-maxage=3600')
  return c.html(html`<!doctype html><title>Hello</title><h1>Hello, ${c.req.param('name')}</h1>`)
})

// Your origin behind the edge, with changed HTML.
app.get('/origin/*', timeout(30_000), async (c) => {
  const page = await proxy(c.env.UPSTREAM_URL + c.req.path.slice('/origin'.length))

  // The ETag is that of the unchanged page. With it, browsers would keep an old change.
  page.headers.delete('ETag')
  return new HTMLRewriter()
    .on('h1', { element: (h1) => void h1.append(', by the edge') })
    .transform(page)
})

export default app
