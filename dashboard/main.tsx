// The entry point of the dashboard.

import { render } from 'hono/jsx/dom'
import { watchHealth } from './edge/health.ts'
import { App } from './shell/app.tsx'

watchHealth()
render(<App />, document.getElementById('app') as HTMLElement)
