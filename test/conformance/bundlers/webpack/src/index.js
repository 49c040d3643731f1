// The entry point that webpack finds without any configuration.

import { exercise } from '../shared/exercise.js'

globalThis.outcome = exercise(new URLSearchParams(location.search).get('edge'))
