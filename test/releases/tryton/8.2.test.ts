// Carillon beside trytond 8.2.
import { testSeries } from './series.js'

await testSeries('8.2')
