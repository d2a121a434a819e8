// Carillon beside trytond 7.0.
import { testSeries } from './series.js'

await testSeries('7.0')
