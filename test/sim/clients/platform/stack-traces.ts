// Makes stack traces name the product's source files instead of its bundle. Node applies no source
// map to a compiled function, and Vitest would miss the stacks that a simulation quotes in its
// violations. V8 formats a stack only when it is read, so a map is not decoded before then.

import { SourceMap } from 'node:module'
import { join } from 'node:path'
import { root } from '../../../../scripts/paths.ts'

const BUNDLE_POSITION = /product-(\d+)\.js:(\d+):(\d+)/g

const bundles: { readonly mapFile: { readonly text: string }; map?: SourceMap }[] = []

/** Returns the file name under which the bundle with this source map must be compiled. */
export function registerSourceMap(mapFile: { readonly text: string }): string {
  bundles.push({ mapFile })
  return `product-${bundles.length - 1}.js`
}

function toSourcePosition(position: string, index: string, line: string, column: string): string {
  const bundle = bundles[Number(index)]
  if (bundle === undefined) {
    return position
  }

  bundle.map ??= new SourceMap(JSON.parse(bundle.mapFile.text))
  const entry = bundle.map.findEntry(Number(line) - 1, Number(column) - 1)
  if (!('originalSource' in entry)) {
    return position
  }

  return `${join(root, entry.originalSource)}:${entry.originalLine + 1}:${entry.originalColumn + 1}`
}

const formatStack = Error.prepareStackTrace
Error.prepareStackTrace = (error, frames) =>
  formatStack(error, frames).replace(BUNDLE_POSITION, toSourcePosition)
