// The application's server. It signs users in, and gives their browsers tokens and identity
// secrets.
//
// DEMO LOGIN: `/api/login` believes whoever claims to be Ada. Replace that route with your own
// login before you deploy. The other routes are what a real server does too.
//
// `npx waypost init` puts the three secrets into .dev.vars. For a deploy, set each with
// `npx waypost wrangler secret put NAME --name my-app`.
import { Hono } from 'hono'
import { deleteCookie, getCookie, setCookie } from 'hono/cookie'
import { createBackend, createIdentitySecret, createToken } from 'waypost/server'
import { type Login, TEAM } from './team.ts'

interface Env {
  readonly TOKEN_SECRET: string
  /** Every user's keys follow from this secret, so never change it. */
  readonly IDENTITY_SECRET: string
  readonly CHAT_PASSWORD: string
  /** Workers KV. A deletion can take a minute to reach other locations. */
  readonly LOGINS: {
    get(key: string): Promise<string | null>
    put(key: string, value: string, options: { expirationTtl: number }): Promise<void>
    delete(key: string): Promise<void>
  }
}

const LOGIN_SECONDS = 30 * 24 * 3600

/** A login is stored under the hash of its cookie. */
async function loginIdOf(cookie: string): Promise<string> {
  const hash = new Uint8Array(
    await crypto.subtle.digest('SHA-256', new TextEncoder().encode(cookie)),
  )
  return Array.from(hash.slice(0, 16), (byte) => byte.toString(16).padStart(2, '0')).join('')
}

const app = new Hono<{ Bindings: Env; Variables: { userId: string; loggedInAt: Date } }>().basePath(
  '/api',
)

app.post('/login', async (c) => {
  const { userId } = await c.req.json<{ userId: string }>()
  if (!TEAM.some(({ id }) => id === userId)) return c.text('There is no such user.', 403)
  const cookie = `${Date.now()}.${crypto.randomUUID()}`
  await c.env.LOGINS.put(await loginIdOf(cookie), userId, { expirationTtl: LOGIN_SECONDS })
  const secure = new URL(c.req.url).protocol === 'https:'
  setCookie(c, 'login', cookie, {
    httpOnly: true,
    secure,
    sameSite: 'Strict',
    maxAge: LOGIN_SECONDS,
  })
  return c.json({ userId, chatPassword: c.env.CHAT_PASSWORD } satisfies Login)
})

// This also succeeds if the login has already ended, so that the page can repeat it.
app.post('/logout', async (c) => {
  await c.env.LOGINS.delete(await loginIdOf(getCookie(c, 'login') ?? ''))
  deleteCookie(c, 'login')
  return c.body(null, 204)
})

// All routes below need a login. Status 401 tells the client to stop, whereas it retries after
// other errors.
app.use(async (c, next) => {
  const cookie = getCookie(c, 'login') ?? ''
  const userId = await c.env.LOGINS.get(await loginIdOf(cookie))
  const loggedInAt = new Date(Number.parseInt(cookie, 10))
  if (userId === null || (await createBackend(c.env).hasLoginEnded({ userId, loggedInAt })))
    return c.text('Sign in first.', 401)
  c.set('userId', userId)
  c.set('loggedInAt', loggedInAt)
  c.header('Cache-Control', 'no-store')
  return next()
})

app.get('/token', async (c) => {
  const { userId, loggedInAt } = c.var
  return c.text(
    await createToken(c.env.TOKEN_SECRET, {
      userId,
      loggedInAt,
      rooms: ['team'],
      rights: ['join', 'send', 'presence', 'mail'],
    }),
  )
})

app.get('/identity-secret', async (c) =>
  c.text(await createIdentitySecret(c.env.IDENTITY_SECRET, { userId: c.var.userId })),
)

export default app
