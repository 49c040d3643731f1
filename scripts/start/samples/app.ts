// Serves /samples, where a visitor edits and runs the first sample of each guide. It also plays the
// application's server for the samples that need logins. `npm start` loads it on the first visit.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { stripVTControlCharacters } from 'node:util'
import { transform } from 'esbuild'
import { Hono } from 'hono'
import { html } from 'hono/html'
import { newSecret } from '../../../cli/dev-vars.ts'
import { createBackend } from '../../../client/features/server/index.ts'
import { page } from '../pages.ts'
import { bundleProgram } from './bundle.ts'
import { programsOf, readGuide, SAMPLES } from './programs.ts'

/** Starts a further edge with these settings and temporary state, and resolves to its URL. */
export type StartExtraEdge = (vars: Readonly<Record<string, string>>) => Promise<string>

const SCRIPT = { 'Content-Type': 'text/javascript; charset=utf-8' }

/** Room in an editor for lines that wrap. */
const SPARE_ROWS = 4

export function samplesApp(startExtraEdge: StartExtraEdge) {
  const app = new Hono({ strict: false }).basePath('/samples')
  app.onError((error, c) => c.text(stripVTControlCharacters(error.message), 500))

  // A page of another site cannot post JSON without our permission.
  app.post('*', async (c, next) =>
    c.req.header('Content-Type') === 'application/json' ? next() : c.body(null, 415),
  )

  app.post('/bundle', async (c) => c.text(await bundleProgram((await c.req.json()).code)))
  app.get('/tasks.js', async (c) => {
    const [tasks = ''] = readGuide('compute').blocks
    return c.body(await bundleProgram(tasks), 200, SCRIPT)
  })
  app.get('/runner.js', async (c) => {
    const source = readFileSync(join(import.meta.dirname, 'runner.ts'), 'utf8')
    const { code } = await transform(source, { loader: 'ts' })
    return c.body(code, 200, SCRIPT)
  })

  // Logins need a closed edge, and the main one has to stay open for everything else.
  const secrets = { TOKEN_SECRET: newSecret(), IDENTITY_SECRET: newSecret() }
  const loggedInAt = new Date()
  let starting: Promise<string> | undefined

  function closedEdge(): Promise<string> {
    starting ??= startExtraEdge(secrets).catch((error) => {
      starting = undefined
      throw error
    })

    return starting
  }

  app.post('/closed-edge', async (c) => c.text(await closedEdge()))
  app.post('/login/:network/:userId', async (c) => {
    const { network, userId } = c.req.param()
    const backend = createBackend(secrets, { edge: await closedEdge(), network })
    return backend.authorize(c.req.raw, { userId, loggedInAt, knownUsers: ['ada', 'bob'] })
  })

  app.get('/', (c) => c.html(listPage()))
  app.get('/output', (c) => c.html(OUTPUT_PAGE))

  for (const [name, sample] of Object.entries(SAMPLES)) {
    app.get(`/${name}`, (c) => c.html(samplePage(name, programsOf(name, sample), sample.note)))
  }

  return app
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

function samplePage(name: string, programs: Record<string, string>, note = ''): string {
  const noteParts = note.split('`').map((text, i) => (i % 2 ? html`<code>${text}</code>` : text))
  const rows = Math.max(...Object.values(programs).map((code) => code.split('\n').length))

  const panes = Object.entries(programs).map(
    ([peer, code]) => html`<section class="panel peer" aria-label="${peer}">
      <h3><label for="${peer}">${peer}</label></h3>
      <textarea id="${peer}" rows="${rows + SPARE_ROWS}" spellcheck="false">${code}</textarea>
      <div class="output"></div>
    </section>`,
  )

  return page(
    'Samples',
    readGuide(name).title,
    html`<p class="actions">
        <button id="run" class="primary">Run</button>
        <span>${noteParts} <a href="/docs/guides/${name}.html">Read the guide</a></span>
      </p>
      <div class="peers">${panes}</div>
      <script type="module" src="/samples/runner.js"></script>`,
  )
}

/** The page in which a program runs. */
const OUTPUT_PAGE = `<!doctype html>
  <html lang="en">
  <meta charset="utf-8">
  <title>Output</title>
  <link rel="stylesheet" href="/style.css">
  <style>
    body { padding: 0.5rem 0.75rem }
    [role=log] { font: 0.8rem / 1.6 var(--mono); white-space: pre-wrap; overflow-wrap: anywhere }
    .warn, .error { color: var(--bad) }
    video { height: 8rem }
    [contenteditable=true] { min-height: 6rem; padding: 0.5rem; background: var(--surface) }
    .collaboration-carets__label { display: inline; color: white; font-size: 0.7rem }
  </style>
  <small role="status">Preparing …</small>
  <div role="log"></div>`
