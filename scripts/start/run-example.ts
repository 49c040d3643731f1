// Runs an example that has server code as a standalone app, in a temporary folder and with an edge
// of its own. It sends the app's URL to its parent (job.ts), and ends together with it.

import { ExampleApp } from '../../test/examples/example-app.ts'
import { NextjsApp } from '../../test/examples/nextjs-app.ts'
import { buildEdge } from '../build-edge.ts'
import { writePackageScripts } from '../package-scripts.ts'
import { dist } from '../paths.ts'

const [name = ''] = process.argv.slice(2)

let server: ReturnType<ExampleApp['dev']> | undefined

/**
 * The server must stop while it still has its folder and its pipes, or it leaves workerd behind.
 */
async function stop(): Promise<void> {
  const running = await server
  await running?.stop()
  process.exit(1)
}

for (const event of ['SIGINT', 'SIGTERM', 'SIGHUP', 'disconnect']) {
  process.on(event, stop)
}

console.log('Building the package …')
await Promise.all([writePackageScripts(dist), buildEdge()])

if (name === 'nextjs') {
  const app = new NextjsApp()
  process.once('exit', () => app.remove())

  console.log('Starting Next.js and its edge …')
  server = app.start()
} else {
  const app = new ExampleApp(name)
  process.once('exit', () => app.remove())

  console.log('Building the page …')
  await app.run('vite', 'build')

  console.log('Starting its server …')
  server = app.preview()
}

const { url } = await server
process.send?.(url)

// From here on only the server keeps this process alive, so our parent notices if it crashes.
process.channel?.unref()
