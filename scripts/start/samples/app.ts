// Serves /samples, where a visitor edits and runs the first sample of each guide. It also plays the
// application's server for the samples that need logins. `npm start` loads it on the first visit.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { stripVTControlCharacters } from 'node:util'
import { build } from 'esbuild'
import { Hono } from 'hono'
import { html } from 'hono/html'
import { newSecret } from '../../../cli/dev-vars.ts'
import { createBackend } from '../../../client/features/server/index.ts'
import { page } from '../pages.ts'
import { bundleProgram } from './bundle.ts'
import { OnionPeers } from './onion-peers.ts'
import { programsOf, readGuide, SAMPLES } from './programs.ts'

/** Starts a further edge with these settings and temporary state, and resolves to its URL. */
export type StartExtraEdge = (vars: Readonly<Record<string, string>>) => Promise<string>

const PAGE_FOLDER = join(import.meta.dirname, 'page')
const SCRIPT = { 'Content-Type': 'text/javascript; charset=utf-8' }
const STYLE = { 'Content-Type': 'text/css; charset=utf-8' }

export function samplesApp(startExtraEdge: StartExtraEdge) {
  const app = new Hono({ strict: false }).basePath('/samples')
  app.onError((error, c) => c.text(stripVTControlCharacters(error.message), 500))

  // A page of another site cannot post JSON without our permission.
  app.post('*', async (c, next) =>
    c.req.header('Content-Type') === 'application/json' ? next() : c.body(null, 415),
  )

  app.post('/bundle', async (c) =>
    c.text(await bundleProgram((await c.req.json<{ code: string }>()).code)),
  )
  app.get('/tasks.js', async (c) => {
    const [tasks = ''] = readGuide('compute').blocks
    return c.body(await bundleProgram(tasks), 200, SCRIPT)
  })
  app.get('/main.js', async (c) => c.body(await bundlePageScript(), 200, SCRIPT))
  app.get('/samples.css', (c) => c.body(readFileSync(join(PAGE_FOLDER, 'samples.css')), 200, STYLE))

  // On the main edge, so many mailboxes would use up the daily allowance that the examples need.
  const onionEdge = onFirstUse(() => startExtraEdge({}))
  let onionPeers: OnionPeers | undefined

  app.get('/onion-peers', (c) =>
    onionPeers ? c.json(onionPeers.report) : c.text('The peers have stopped.', 404),
  )
  app.post('/onion-peers', (c) => {
    if (onionPeers === undefined || onionPeers.report.failure !== undefined) {
      onionPeers = new OnionPeers(onionEdge())
    }

    return c.json(onionPeers.report)
  })

  // Logins need a closed edge, and the main one has to stay open for everything else.
  const secrets = { TOKEN_SECRET: newSecret(), IDENTITY_SECRET: newSecret() }
  const loggedInAt = new Date()
  const closedEdge = onFirstUse(() => startExtraEdge(secrets))

  app.post('/closed-edge', async (c) => c.text(await closedEdge()))
  app.post('/login/:network/:userId', async (c) => {
    const { network, userId } = c.req.param()
    const backend = createBackend(secrets, { edge: await closedEdge(), network })
    return backend.authorize(c.req.raw, { userId, loggedInAt, knownUsers: ['ada', 'bob'] })
  })

  app.get('/', (c) => c.html(listPage()))
  app.get('/output', (c) => c.html(OUTPUT_PAGE))

  for (const [name, sample] of Object.entries(SAMPLES)) {
    const render = name === 'private' ? onionPage : samplePage
    app.get(`/${name}`, (c) => c.html(render(name, programsOf(name, sample), sample.note)))
  }

  return app
}

/** Returns a function that starts an edge once, or again if that has failed. */
function onFirstUse(start: () => Promise<string>): () => Promise<string> {
  let starting: Promise<string> | undefined

  return () => {
    starting ??= start().catch((error) => {
      starting = undefined
      throw error
    })

    return starting
  }
}

async function bundlePageScript(): Promise<string> {
  const { outputFiles } = await build({
    entryPoints: [join(PAGE_FOLDER, 'main.ts')],
    bundle: true,
    format: 'esm',
    write: false,
  })

  return outputFiles.map(({ text }) => text).join('')
}

function listPage(): string {
  const links = Object.keys(SAMPLES).map(
    (name) => html`<li><a class="panel" href="/samples/${name}">${readGuide(name).title}</a></li>`,
  )

  return page(
    'Samples',
    'Samples',
    html`<p>
        Edit and run the first sample of each guide.
        <a href="/docs/samples.html">How this works, and which guides are missing</a>
      </p>
      <ul class="gallery">${links}</ul>`,
  )
}

const ASSETS = html`<link rel="stylesheet" href="/samples/samples.css">
  <script type="module" src="/samples/main.js"></script>`

function samplePage(name: string, programs: Record<string, string>, note = ''): string {
  const noteParts = note.split('`').map((text, i) => (i % 2 ? html`<code>${text}</code>` : text))
  const peers = Object.entries(programs)

  return page(
    'Samples',
    readGuide(name).title,
    html`${ASSETS}
      <p class="actions">
        <button id="run" class="primary">Run</button>
        <span>${noteParts} <a href="/docs/guides/${name}.html">Read the guide</a></span>
      </p>
      <div class="peers">${peers.map(([peer]) => outputPanel(peer, `${peer}'s output`))}</div>
      <div class="peers">
        ${peers.map(([peer, code]) => programPanel(peer, `${peer}'s program`, code))}
      </div>`,
  )
}

/** The visitor takes Ada's part, and Bob runs in Node. page/onion.ts fills in the result. */
function onionPage(name: string, { Ada: code = '' }: Record<string, string>): string {
  return page(
    'Samples',
    readGuide(name).title,
    html`${ASSETS}
      <p>
        Your browser writes to Bob through three other peers, called hops, so that none of them
        learns who writes to whom. Bob, the hops and the other users are real clients on this
        computer. <a href="/docs/guides/${name}.html">Read the guide</a>
      </p>
      <section id="onion" class="panel" aria-label="Result">
        <p id="headline" role="status">Starting the peers …</p>
        <div class="progress-and-route">
          <ol id="waits" aria-label="Progress"></ol>
          <svg id="route" role="img"></svg>
        </div>
        <div id="findings" hidden>
          <h3>What each of them could see</h3>
          <ol id="stations"></ol>
          <small id="method"></small>
        </div>
      </section>
      <p class="actions">
        <button id="run" class="primary">Run again</button>
        <span>You can change the message in the program first. The peers stay online.</span>
      </p>
      <div class="peers">
        ${programPanel('You', 'Your program', code)} ${outputPanel('You', 'Your output')}
      </div>`,
  )
}

function outputPanel(peer: string, title: string) {
  return html`<section class="panel">
    <h3>${title}</h3>
    <div class="output" data-peer="${peer}" data-title="${title}">
      <p class="empty">Nothing has run yet.</p>
    </div>
  </section>`
}

function programPanel(peer: string, title: string, code: string) {
  return html`<section class="panel">
    <h3><label for="${peer}">${title}</label></h3>
    <div class="editor">
      <pre aria-hidden="true">${code}</pre>
      <textarea id="${peer}" spellcheck="false" autocapitalize="off">${code}</textarea>
    </div>
  </section>`
}

/** The page in which a program runs. */
const OUTPUT_PAGE = `<!doctype html>
  <html lang="en" class="program">
  <meta charset="utf-8">
  <title>Output</title>
  <link rel="stylesheet" href="/style.css">
  <link rel="stylesheet" href="/samples/samples.css">
  <div role="log"></div>`
