"""What the programs share in which `kraft work`, `kraft outbox` and `kraft inbox` import an application.

Those programs are `function_host.py` and `service_host.py` of the command. They may import only `kraft_log`, because
the application may have packages with the same names as Kraft's others. `messages.py` has what they and the command
send each other, and `process.py` starts such a program.
"""
