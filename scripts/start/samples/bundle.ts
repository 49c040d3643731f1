// Bundles a program from a sample's page with the client's sources. The program comes from a
// request, so it may import only the packages that the guides use, and no file on this machine.

import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { type Plugin, rolldown } from 'rolldown'
import { id, importerId, include, or } from 'rolldown/filter'
import { resolveToSource } from '../../package-sources.ts'
import { root } from '../../paths.ts'

/** This folder has the editors, and finds the other packages in the root. */
const EDITORS_FOLDER = join(root, 'test/features/documents/editors')
const EDITOR_PACKAGE = /^(?:@(?:tiptap|codemirror)\/[\w-]+|y-codemirror\.next)$/
const ROOT_PACKAGE = /^(?:react|react-dom|yjs|zod)(?:\/[\w-]+)?$/

const PROGRAM = 'program.tsx'
const IS_PROGRAM = /^program\.tsx$/

/** These entry points tell the page about each client, so that its id can be shown as a name. */
const IS_CLIENT = /^waypost(\/base)?$/

function wrapClient(entryPoint: string): string {
  const source = JSON.stringify(resolveToSource(entryPoint))

  return `export * from ${source}
import { createClient as create } from ${source}

export function createClient(...options) {
  const client = create(...options)
  globalThis.onClientCreated?.(client)
  return client
}`
}

export async function bundleProgram(code: string): Promise<string> {
  // esbuild would expand an import with a computed path into files, without asking our plugin.
  await using bundle = await rolldown({
    input: PROGRAM,
    platform: 'browser',
    external: /^node:/,
    tsconfig: false,
    plugins: [programPlugin(code)],
    logLevel: 'silent',
  })

  const { output } = await bundle.generate({ format: 'es', codeSplitting: false, comments: false })
  return output[0].code
}

function programPlugin(code: string): Plugin {
  let installing: Promise<unknown> | undefined

  return {
    name: 'program',
    load: {
      filter: { id: [IS_PROGRAM, IS_CLIENT] },
      handler: (name) => (name === PROGRAM ? code : wrapClient(name)),
    },

    resolveId: {
      filter: [include(or(id(IS_PROGRAM), importerId(IS_PROGRAM)))],
      async handler(name) {
        const source = name === PROGRAM || IS_CLIENT.test(name) ? name : resolveToSource(name)
        if (source !== undefined) {
          return source
        }

        if (EDITOR_PACKAGE.test(name)) {
          installing ??= installEditors()
          await installing
        } else if (!ROOT_PACKAGE.test(name)) {
          throw new Error(`A sample cannot import '${name}'.`)
        }

        return this.resolve(name, join(EDITORS_FOLDER, 'package.json'))
      },
    },
  }
}

/** Installing blocks its process, so it gets one of its own. */
function installEditors(): Promise<unknown> {
  const script = join(root, 'scripts', 'install-folder.ts')
  return promisify(execFile)(process.execPath, [script, EDITORS_FOLDER])
}
