// Measures the gzipped size of `openDocument`, excluding Yjs, the client core and lazily loaded code.

import { gzipSync } from 'node:zlib'
import { rolldown } from 'rolldown'
import { root } from '../../scripts/paths.ts'
import { type Benchmark, row } from '../benchmark.ts'

const GOAL_BYTES = 15_000
const ENTRY = 'entry'

export const size: Benchmark = {
  name: 'documents/size',
  async run() {
    const code = `export { openDocument } from '${root}/client/documents/index.ts'`
    await using bundle = await rolldown({
      input: ENTRY,
      logLevel: 'silent',
      platform: 'browser',
      external: (id) => /^(yjs|y-protocols|node:)|\/(catalogue|member-room)\.ts$/.test(id),
      optimization: { inlineConst: { mode: 'all', pass: 2 } },
      preserveEntrySignatures: 'allow-extension',
      plugins: [
        {
          name: ENTRY,
          resolveId: (id) => (id === ENTRY ? id : null),
          load: (id) => (id === ENTRY ? code : null),
        },
      ],
    })
    const groups = [{ name: 'core', test: /\/(client|protocol)\/core\// }]
    const { output } = await bundle.generate({ minify: true, codeSplitting: { groups } })
    return [
      row('documents/size', 'bytes', { ours: [gzipSync(output[0].code).length], bare: [GOAL_BYTES] }, 1),
    ]
  },
}
