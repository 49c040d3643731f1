// A Vite plugin that lets an example import the client's sources in place of the built package.

import { join } from 'node:path'
import type { Plugin } from 'vite'
import manifest from '../package.json' with { type: 'json' }
import { root } from './paths.ts'

const exported: Readonly<Record<string, string | { readonly default: string }>> = manifest.exports

/** Resolves `waypost/react` to the file from which that export is built. */
export function resolveToSource(specifier: string): string | undefined {
  if (!/^waypost(\/|$)/.test(specifier)) {
    return undefined
  }

  const target = exported[specifier.replace('waypost', '.')]
  const built = typeof target === 'object' ? target.default : target
  return built && join(root, built.replace(/^\.\/dist\/(.+)\.js$/, '$1.ts'))
}

export const packageSources: Plugin = {
  name: 'waypost-sources',
  enforce: 'pre',
  resolveId: resolveToSource,
}
