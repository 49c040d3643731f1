// Written by `npm run migrations`.

/// <reference path="../../../text-modules.d.ts" />
import step0 from './0000_audit.sql'

export const migrations = { name: 'core/audit', steps: [step0] }
