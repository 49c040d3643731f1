// `npm run size` prints the client's download size: the initial script, and the chunks that load
// later.

import { gzipSync } from 'node:zlib'
import { bundlePageClient } from './client-bundle.ts'

const kilobytes = (bytes: number) => `${(bytes / 1000).toFixed(1)} kB`

for (const { fileName, code } of await bundlePageClient()) {
  console.log(
    `${fileName}: ${kilobytes(code.length)} minified, ${kilobytes(gzipSync(code).length)} gzipped`,
  )
}
