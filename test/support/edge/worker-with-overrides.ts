// The whole edge, with the overrides of limit-overrides.ts, for tools that need an entry file.

import { allowLimitOverrides } from '../limit-overrides.ts'

allowLimitOverrides()

export * from '../../../workers/index.ts'
export { default } from '../../../workers/index.ts'
