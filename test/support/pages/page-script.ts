// Loads code from this repository into a page. The code is bundled and minified like the published
// client.

import { browserBundle } from '../../../scripts/bundle.ts'
import { bundled } from './bundles.ts'

/** A page that has the SDK in `sdk`. */
export interface ScriptedPage {
  evaluate(script: string): Promise<unknown>
}

/**
 * Returns a script that puts the exports of `source` into a global. Paths in `source` are relative
 * to the repository root. `alias` maps packages to replacements.
 */
export async function pageScript(
  globalName: string,
  source: string,
  alias: Record<string, string> = {},
  define?: Record<string, string>,
): Promise<string> {
  const stdin = {
    contents: source,
    resolveDir: browserBundle.absWorkingDir ?? '.',
    loader: 'ts' as const,
  }

  const files = await bundled({
    ...browserBundle,
    stdin,
    format: 'iife',
    splitting: false,
    globalName,
    alias,
    ...(define && { define }),
  })

  const [script = ''] = files.values()
  return script.replace(`var ${globalName}=`, `globalThis.${globalName}=`)
}

/** Puts the exports of a file into `app`. StrictMode works only in React's development build. */
export function reactPageScript(path: string): Promise<string> {
  const define = { 'process.env.NODE_ENV': '"development"' }
  return pageScript('app', `export * from './${path}'`, {}, define)
}
