// Tests how an application's wrangler configuration is merged with that of the edge.

import { expect, it } from 'vitest'
import { mergeFlags, withLazyBackend } from '../../../cli/worker/worker-config.ts'

it('lets an application choose to fetch from the origin behind its own route', () => {
  const ours = ['no_web_socket_compression', 'global_fetch_strictly_public']
  expect(mergeFlags(ours)).toEqual(ours)
  expect(mergeFlags(ours, ['global_fetch_private_origin'])).toEqual([
    'no_web_socket_compression',
    'global_fetch_private_origin',
  ])
})

it("the backend's module does not override an application's own settings for modules", () => {
  const ownSearch = { find_additional_modules: true, base_dir: 'src' }
  expect(withLazyBackend(ownSearch)).toEqual(ownSearch)

  const rule = { type: 'Text', globs: ['**/*.md'] }
  const config = withLazyBackend({ rules: [rule], compatibility_flags: ['legacy_module_registry'] })
  expect(config.rules).toContain(rule)
  expect(config.compatibility_flags).toEqual(['legacy_module_registry'])
})
