// The script of api.html, which shows this edge's /openapi.json as a readable reference.

import { render } from 'hono/jsx/dom'
import { Reference } from './api/reference.tsx'

const container = document.getElementById('reference') as HTMLElement

try {
  const response = await fetch('openapi.json')
  if (!response.ok) {
    throw new Error(`The edge answered with status ${response.status}: ${await response.text()}`)
  }

  render(<Reference api={await response.json()} />, container)
} catch (error) {
  render(<p role="alert">Could not load openapi.json. {(error as Error).message}</p>, container)
}
