# The boot sector of the test guest, which boots in a second even if it is emulated. It obeys the power button.
# For each byte on its serial port, it increments a counter on its disk, and then answers with 0xff, that counter,
# and the number of requests since its boot. Each number has three digits of seven bits, the lowest first.
        .code16
        .set SERIAL, 0x3f8
        .set ACPI, 0x600                # status, enable and control register, as SeaBIOS places them
        .set COUNTER, 0x8000

        xor %ax, %ax
        mov %ax, %ds
        mov %ax, %es
        cld
        mov $0x100000, %edi             # fill 24 MiB, because a migration skips empty pages
        mov $0x600000, %ecx
        mov $0x55555555, %eax
        addr32 rep stosl
        mov $ACPI + 2, %dx
        mov $0x100, %ax
        out %ax, %dx
        xor %ebp, %ebp
        sti

idle:   hlt
        mov $ACPI, %dx
        in %dx, %ax
        test $0x100, %ax
        jnz off
        mov $SERIAL + 5, %dx
        in %dx, %al
        test $1, %al
        jz idle
        mov $SERIAL, %dx
        in %dx, %al
        mov $0x42, %ah                  # read
        call disk
        jc idle
        incl COUNTER
        mov $0x43, %ah                  # write
        call disk
        jc idle
        inc %ebp
        mov $SERIAL, %dx
        mov $0xff, %al
        out %al, %dx
        mov COUNTER, %ebx
        call send
        mov %ebp, %ebx
        call send
        jmp idle

off:    mov $0x42, %ah
        call disk
        incl COUNTER + 4                # count the clean shutdowns
        mov $0x43, %ah
        call disk
        mov $ACPI + 4, %dx
        mov $0x2000, %ax
        out %ax, %dx
1:      hlt
        jmp 1b

disk:   mov $0, %al
        mov $0x80, %dl
        mov $sector, %si
        movw $1, 2(%si)
        int $0x13
        ret

send:   mov $3, %cx
1:      mov %bl, %al
        and $0x7f, %al
        out %al, %dx
        shr $7, %ebx
        loop 1b
        ret

sector: .word 16, 1, COUNTER, 0         # the second sector of the disk
        .quad 1

        .org 510
        .word 0xaa55
