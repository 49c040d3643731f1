// Resolves the imports between our own source files without Node's resolver and Vitest's hook. A
// test with a client has thousands of them, and Vitest would report each one to its main process,
// which needs to know them only in watch mode.

import { registerHooks } from 'node:module'

const RELATIVE_SOURCE = /^\.\.?\/.*\.ts$/

if (process.env.VITEST_MODE !== 'WATCH') {
  registerHooks({
    resolve(specifier, context, nextResolve) {
      if (!RELATIVE_SOURCE.test(specifier)) {
        return nextResolve(specifier, context)
      }

      const { href } = new URL(specifier, context.parentURL)
      return { url: href, format: 'module-typescript', shortCircuit: true }
    },
  })
}
