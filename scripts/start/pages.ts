// The pages that `npm start` adds to the dashboard: the gallery of examples, and a build's
// progress.

import { html, raw } from 'hono/html'
import { type Example, GALLERY } from './examples.ts'
import type { Job } from './job.ts'

type Html = ReturnType<typeof html>

/** Additions to the dashboard's stylesheet. */
const STYLE = `
  body { max-width: 72rem }
  main { display: grid; gap: 1rem; grid-template-columns: minmax(0, 1fr); padding-top: 1rem }
  main > h2 { font-size: 1.6rem }
  progress { width: 100%; accent-color: var(--accent) }
  pre { font: 0.85rem / 1.5 var(--mono); white-space: pre-wrap; overflow-wrap: anywhere }
  .gallery { display: grid; gap: 1rem; grid-template-columns: repeat(auto-fill, minmax(18rem, 1fr)) }
  .gallery li { gap: 0.3rem }
  .gallery img { width: 100%; aspect-ratio: 27 / 17; margin-bottom: 0.4rem; border-radius: 6px }
  .gallery h3 a { display: grid; text-decoration: none }
  .top nav { flex-wrap: wrap }
`

/** Reloading only at the end keeps the focus, and does not interrupt a screen reader. */
const FOLLOW_PROGRESS = `
  const progress = document.getElementById('progress')

  while (true) {
    await new Promise((resolve) => setTimeout(resolve, 500))

    const response = await fetch(location.href, { redirect: 'manual' }).catch(() => undefined)
    if (response === undefined) {
      progress.textContent = 'npm start does not answer. Trying again …'
    } else if (response.status === 202) {
      const page = new DOMParser().parseFromString(await response.text(), 'text/html')
      progress.textContent = page.getElementById('progress').textContent
    } else {
      break
    }
  }

  location.reload()
`

export function galleryPage(): string {
  return page(
    'Examples',
    html`<p>Each example is a complete app. Open one in two windows to see both sides.</p>
      <ul class="gallery">${GALLERY.map(card)}</ul>`,
  )
}

function card({ name, summary, hasServer }: Example): Html {
  return html`<li class="panel">
    <h3><a href="/examples/${name}/"><img src="/examples/${name}.webp" alt="">${name}</a></h3>
    <p>${summary}</p>
    <small>
      ${hasServer ? 'Starts its own edge' : 'Uses this edge'} ·
      <a href="/docs/examples/${name}.html" aria-label="Source of ${name}">Source</a>
    </small>
  </li>`
}

export function progressPage(title: string, job: Job): string {
  const seconds = Math.round((Date.now() - job.startedAtMs) / 1_000)

  return page(
    `Preparing ${title}`,
    html`<p>It is built on your first visit, and opens here as soon as it is ready.</p>
      <progress aria-label="Building"></progress>
      <pre class="panel" id="progress">${job.output}Working for ${seconds} s …</pre>
      <script type="module">${raw(FOLLOW_PROGRESS)}</script>`,
  )
}

export function failurePage(title: string, job: Job): string {
  return page(
    `Could not open ${title}`,
    html`<pre class="panel">${job.output}</pre>
      <form method="post"><button>Retry</button></form>`,
  )
}

export function page(title: string, content: Html): string {
  return String(html`<!doctype html>
    <html lang="en">
      <meta charset="utf-8">
      <meta name="viewport" content="width=device-width, initial-scale=1">
      <title>${title} · Waypost</title>
      <link rel="icon" href="/icon.svg">
      <link rel="stylesheet" href="/style.css">
      <style>${raw(STYLE)}</style>
      <header class="top">
        <h1><img src="/icon.svg" alt="" width="28" height="28">Waypost</h1>
        <nav aria-label="Pages">
          <a href="/">Dashboard</a>
          <a href="/examples/">Examples</a>
          <a href="/samples/">Samples</a>
          <a href="/docs/">Docs</a>
          <a href="/api.html">HTTP API</a>
        </nav>
      </header>
      <main>
        <h2>${title}</h2>
        ${content}
      </main>
    </html>`)
}
