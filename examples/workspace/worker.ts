// The application's server. Beside the edge, it has a login, the handler that tells Waypost who is
// signed in, and a bot.
//
// DEMO LOGIN: `/api/login` believes whoever claims to be Ada. Replace it before you deploy.
//
// `npx waypost init` puts the three secrets into .dev.vars. Before the first deploy, run
// `npx waypost secrets` and `npx wrangler secret put SESSION_SECRET`.
import { type Context, Hono } from 'hono'
import { bodyLimit } from 'hono/body-limit'
import { getSignedCookie, setSignedCookie } from 'hono/cookie'
import { csrf } from 'hono/csrf'
import { mount } from 'hono/mount'
import { edge } from 'waypost/edge'
import { createBackend } from 'waypost/server'
import { BOT, type Card, FIRST_CARDS, person, ROOM, TEAM } from './team.ts'

export * from 'waypost/edge/objects'

interface Env {
  readonly TOKEN_SECRET: string
  /** Every user's keys are derived from this secret, so never change it. */
  readonly IDENTITY_SECRET: string
  /** Signs the cookie. Waypost does not use it. */
  readonly SESSION_SECRET: string
}

const LOGIN_SECONDS = 30 * 24 * 3600
const USER_IDS = TEAM.map(({ id }) => id)

const app = new Hono<{ Bindings: Env }>()
app.all('/edge/*', mount(edge().fetch, { replaceRequest: false }))

// Without this, a form on another site could sign a visitor in as someone else.
app.use('/api/*', csrf())
// Parsing a large body would let any stranger use up the server's memory.
app.use('/api/*', bodyLimit({ maxSize: 10_000 }))

app.post('/api/login', async (c) => {
  const { userId } = await c.req.json<{ userId: string }>()
  if (!USER_IDS.includes(userId)) {
    return c.text('There is no such user.', 403)
  }

  const session = JSON.stringify({ userId, loggedInAtMs: Date.now() })
  await setSignedCookie(c, 'session', session, c.env.SESSION_SECRET, {
    httpOnly: true,
    sameSite: 'Strict',
    secure: c.req.url.startsWith('https:'),
    maxAge: LOGIN_SECONDS,
  })

  await addFirstCards(c.env)
  return c.body(null, 204)
})

/** Fills the board for the team's first visit. Cards that someone deletes do not come back. */
function addFirstCards(env: Env) {
  return createBackend(env).editDocument(ROOM, (doc) => {
    const setup = doc.getMap<boolean>('setup')
    if (setup.has('cards')) {
      return
    }

    setup.set('cards', true)
    for (const [index, card] of FIRST_CARDS.entries()) {
      const id = `first-${index}`
      doc.getMap<Card>('cards').set(id, { ...card, id, createdAt: index })
    }
  })
}

/** Reads the cookie. Waypost remembers which logins have ended, so we need no table of sessions. */
async function loginOf(c: Context<{ Bindings: Env }>) {
  const session = await getSignedCookie(c, c.env.SESSION_SECRET, 'session')
  if (!session) {
    return undefined
  }

  const { userId, loggedInAtMs }: { userId: string; loggedInAtMs: number } = JSON.parse(session)
  const hasExpired = Date.now() > loggedInAtMs + LOGIN_SECONDS * 1000
  return hasExpired ? undefined : { userId, loggedInAt: new Date(loggedInAtMs) }
}

// The one route that Waypost needs. `knownUsers` get documents and messages before they sign in.
app.all('/api/waypost', async (c) => {
  const login = await loginOf(c)
  const access = login && { ...login, rooms: [ROOM], knownUsers: USER_IDS }
  return createBackend(c.env).authorize(c.req.raw, access)
})

// The bot puts a stand-up on the board. A webhook or a cron job would make the same calls.
app.post('/api/bot', async (c) => {
  const backend = createBackend(c.env)
  const login = await loginOf(c)
  if (login === undefined || (await backend.hasLoginEnded(login))) {
    return c.text('Sign in first.', 401)
  }

  const online = await backend.online(ROOM)
  const names = online.map(({ userId }) => person(userId).name).sort()

  await backend.editDocument(ROOM, (doc) => {
    const cards = doc.getMap<Card>('cards')
    const open = [...cards.values()].filter(({ id, column }) => id !== BOT.id && column !== 'done')

    // With a fixed key, a repeated call replaces the card instead of adding another.
    cards.set(BOT.id, {
      id: BOT.id,
      text: `Stand-up with ${names.join(', ') || 'nobody'}. Open cards: ${open.length}.`,
      column: 'todo',
      from: BOT.id,
      createdAt: Date.now(),
    })
  })

  return c.body(null, 204)
})

export default app
