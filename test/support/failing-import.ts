// Makes a dynamic import fail, as it does in a browser that cannot download a chunk.

import { registerHooks } from 'node:module'
import { onTestFinished } from 'vitest'

/**
 * Fails every import of a module until the returned function is called, or the test ends.
 *
 * @param path The module's path from the root of the repository.
 */
export function failImportsOf(path: string): () => void {
  const { href } = new URL(`../../${path}`, import.meta.url)
  const hooks = registerHooks({
    resolve(specifier, context, nextResolve) {
      const resolved = nextResolve(specifier, context)
      if (resolved.url === href) {
        throw new TypeError('Failed to fetch dynamically imported module')
      }

      return resolved
    },
  })

  const restore = () => hooks.deregister()
  onTestFinished(restore)
  return restore
}
