"""What a program and its workers do to their processes and files.

environment     environments, bootstrap, building, caches, eviction, power_cuts, versions
own modules     modules, module_store, unpacking, module_settings
the process     program, script, top, side_effects, folder, process_settings, output
pickles         parcels, code_pickler, variables, namespace, snapshot, arrays, unpickling, handles
late values     lazy_imports, deferred
large values    outbox, store
"""
