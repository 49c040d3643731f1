// Serves the documentation for `npm start`. VitePress's development server prepares each page when
// it is opened, so a visitor does not wait for a build of the whole site. This script sends the
// server's URL to its parent (job.ts), and ends together with it.

import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { freePort } from '../../test/support/servers/local-edge.ts'
import { TOOLS, VITEPRESS, watchSources, writePages } from '../docs/source-folder.ts'
import { installFolder } from '../install-folder.ts'
import { withForwardSlashes } from '../paths.ts'
import { LOCAL_SECTIONS } from '../site-header.ts'

const SITE = { base: LOCAL_SECTIONS.Docs, sections: LOCAL_SECTIONS }

/** VitePress calls for a new server when its configuration or the sidebar has changed. */
async function serve() {
  // The browser gets the pages through the edge, but listens for edits at this port.
  const options = { host: '127.0.0.1', port, strictPort: true, hmr: { clientPort: port } }
  const server = await createServer(join(TOOLS, '..'), options, async () => {
    await server.close()
    await serve()
  })

  return server.listen()
}

process.on('disconnect', () => process.exit(1))
installFolder(TOOLS)

console.log('Collecting the pages …')
writePages(SITE)
watchSources(SITE)

console.log('Indexing the pages for the search …')
// Vite serves the files below the working directory, which must not include the edge's secrets.
process.chdir(TOOLS)
const { createServer } = await import(pathToFileURL(join(VITEPRESS, 'dist/node/index.js')).href)
const port = await freePort()
const server = await serve()

// Otherwise the visitor would wait for this in front of an empty page.
console.log("Compiling the site's scripts …")
await server.warmupRequest(`/@fs/${withForwardSlashes(VITEPRESS)}/dist/client/app/index.js`)
await server.waitForRequestsIdle()

process.send?.(`http://127.0.0.1:${port}`)
