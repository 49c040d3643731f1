// The pages that `npm start` adds to the dashboard: the gallery of examples, and a build's
// progress.

import { html, raw } from 'hono/html'
import { LOCAL_SECTIONS, type SectionName, siteHeader } from '../site-header.ts'
import { type Example, GALLERY } from './examples.ts'
import type { Job } from './job.ts'

type Html = ReturnType<typeof html>

/** Additions to the dashboard's stylesheet. */
const STYLE = `
  main { display: grid; gap: 1rem; grid-template-columns: minmax(0, 1fr); max-width: 72rem; padding-top: 1.5rem }
  main > h2 { font-size: 1.6rem }
  progress { width: 100%; accent-color: var(--accent) }
  #steps { gap: 0.4rem }
  #steps li { display: grid; gap: 0.6rem; grid-template-columns: 1em 1fr auto; color: var(--muted) }
  #steps li::before { content: '✓'; color: var(--good) }
  #steps li:last-child { color: var(--text); font-weight: 600 }
  #steps li:last-child::before { content: '→'; color: var(--accent-text) }
  pre { font: 0.85rem / 1.5 var(--mono); white-space: pre-wrap; overflow-wrap: anywhere }
  .gallery { display: grid; gap: 1rem; grid-template-columns: repeat(auto-fill, minmax(18rem, 1fr)) }
  .gallery li { gap: 0.3rem }
  .gallery img { width: 100%; aspect-ratio: 27 / 17; margin-bottom: 0.4rem; border-radius: 6px }
  .gallery h3 a { display: grid; text-decoration: none }
`

/** Reloading only at the end keeps the focus, and does not interrupt a screen reader. */
const FOLLOW_PROGRESS = `
  const status = document.getElementById('status')

  function announce(text) {
    if (status.textContent !== text) {
      status.textContent = text
    }
  }

  while (true) {
    await new Promise((resolve) => setTimeout(resolve, 500))

    const response = await fetch(location.href, { redirect: 'manual' }).catch(() => undefined)
    if (response === undefined) {
      announce('npm start does not answer. Trying again …')
    } else if (response.status === 202) {
      const page = new DOMParser().parseFromString(await response.text(), 'text/html')
      announce(page.getElementById('status').textContent)

      for (const id of ['time', 'steps']) {
        document.getElementById(id).replaceWith(page.getElementById(id))
      }
    } else {
      break
    }
  }

  location.reload()
`

export function galleryPage(): string {
  return page(
    'Examples',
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

/** What a visitor is waiting for. */
export interface Destination {
  readonly section: SectionName
  readonly title: string
}

export function progressPage({ section, title }: Destination, job: Job): string {
  const nowMs = Date.now()
  const duration = (fromMs: number, toMs = nowMs) => `${Math.round((toMs - fromMs) / 1_000)} s`

  const steps = job.steps.map(({ text, startedAtMs }, index) => {
    const endedAtMs = job.steps[index + 1]?.startedAtMs
    return html`<li>${text} <span>${duration(startedAtMs, endedAtMs)}</span></li>`
  })

  return page(
    section,
    `Preparing ${title}`,
    html`<p>It is prepared on your first visit, and opens here as soon as it is ready.</p>
      <progress aria-label="Preparing"></progress>
      <p>
        <span id="status" role="status">${job.steps.at(-1)?.text} …</span>
        <span id="time">You have waited ${duration(job.startedAtMs)}.</span>
      </p>
      <ol class="panel" id="steps" aria-label="Steps">${steps}</ol>
      <script type="module">${raw(FOLLOW_PROGRESS)}</script>`,
  )
}

export function failurePage({ section, title }: Destination, job: Job): string {
  return page(
    section,
    `Could not open ${title}`,
    html`<pre class="panel">${job.output}</pre>
      <form method="post"><button>Retry</button></form>`,
  )
}

export function page(section: SectionName, title: string, content: Html): string {
  return String(html`<!doctype html>
    <html lang="en">
      <meta charset="utf-8">
      <meta name="viewport" content="width=device-width, initial-scale=1">
      <title>${title} · Waypost</title>
      <link rel="icon" href="/icon.svg">
      <link rel="stylesheet" href="/style.css">
      <style>${raw(STYLE)}</style>
      ${raw(siteHeader(section, LOCAL_SECTIONS))}
      <main>
        <h2>${title}</h2>
        ${content}
      </main>
    </html>`)
}
